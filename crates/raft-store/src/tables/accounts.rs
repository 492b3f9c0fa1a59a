//! The only access to clients, users, sessions, identity providers and used ID tokens.
//!
//! From cluster version 0.2 on, they have their own tables. Before that, managers of version 0.1 must
//! be able to read them, so they are fields of the cluster object. Reads cover both places, and an
//! entry is changed where it is. Any write here can therefore update the cluster object: do not keep
//! a copy of that object across one.

use swarm_api::cluster::sign_in::GATE;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{
    ApiClient, ClientKind, Cluster, IdentityProvider, Kind, SignInKeys, StoredClient,
    StoredProvider, StoredSession, UsedToken, UserCredential,
};

use super::change::Change;
use super::key::MAX_ID_BYTES;
use super::object;
use super::transaction::Transaction;
use super::view::View;
use crate::error::StoreError;

impl View {
    /// Returns whether the cluster version allows the tables, and the features that need them.
    pub fn has_account_tables(&self) -> bool {
        self.0.cluster_version() >= GATE.since
    }

    /// Returns the clients of all kinds.
    pub fn clients(&self) -> impl Iterator<Item = &ApiClient> {
        self.clients_in_cluster().iter().chain(self.clients_in_tables())
    }

    /// Returns the client of any kind with this ID.
    pub fn client(&self, id: &str) -> Option<&ApiClient> {
        let stored = || self.get::<StoredClient>(Id::new(id))?.client.as_ref();
        let session = || self.get::<StoredSession>(Id::new(id))?.client.as_ref();
        let provider = || self.get::<StoredProvider>(Id::new(id))?.client.as_ref();
        let in_cluster = self.clients_in_cluster().iter().find(|client| client.id == id);
        in_cluster.or_else(stored).or_else(session).or_else(provider)
    }

    /// Returns the password or the invitation of a user.
    pub fn credential(&self, user_id: &str) -> Option<&UserCredential> {
        match self.get::<StoredClient>(Id::new(user_id)) {
            Some(row) => row.credential.as_ref(),
            None => self.keys_in_cluster()?.users.get(user_id),
        }
    }

    /// Returns the identity providers with their IDs.
    pub fn identity_providers(&self) -> impl Iterator<Item = (&String, &IdentityProvider)> {
        let rows = self.all::<StoredProvider>();
        let in_table = rows.filter_map(|row| Some((&row.id, row.provider.as_ref()?)));
        self.keys_in_cluster().into_iter().flat_map(|keys| &keys.providers).chain(in_table)
    }

    /// Returns the only identity provider through which people sign in, with its ID.
    pub fn provider_for_people(&self) -> Option<(&String, &IdentityProvider)> {
        self.identity_providers().find(|(_, provider)| !provider.for_jobs)
    }

    /// Returns the number of ID tokens that are remembered as used.
    pub fn used_token_count(&self) -> usize {
        self.count::<UsedToken>() + self.keys_in_cluster().map_or(0, |keys| keys.used_tokens.len())
    }

    fn clients_in_tables(&self) -> impl Iterator<Item = &ApiClient> {
        let stored = self.all::<StoredClient>().flat_map(|row| &row.client);
        let providers = self.all::<StoredProvider>().flat_map(|row| &row.client);
        stored.chain(providers).chain(self.all::<StoredSession>().flat_map(|row| &row.client))
    }

    fn clients_in_cluster(&self) -> &[ApiClient] {
        self.cluster().map_or(&[], |cluster| cluster.api_clients.as_slice())
    }

    fn keys_in_cluster(&self) -> Option<&SignInKeys> {
        self.cluster()?.sign_in_keys()
    }

    fn belongs_in_cluster(&self, id: &str) -> bool {
        !self.has_account_tables() || self.clients_in_cluster().iter().any(|other| other.id == id)
    }
}

impl Transaction {
    /// Creates a client, or replaces the one with its ID. A user keeps the credential, and a provider
    /// its settings.
    pub fn put_client(&mut self, client: ApiClient) -> Result<(), StoreError> {
        if !self.view().belongs_in_cluster(&client.id) {
            return self.put_client_in_table(client);
        }
        self.edit_cluster(|cluster| {
            match cluster.api_clients.iter().position(|other| other.id == client.id) {
                Some(index) => cluster.api_clients[index] = client,
                None => cluster.api_clients.push(client),
            }
        })
    }

    /// Replaces the credential of a user, who must have been stored with [`Self::put_client`].
    pub fn put_credential(&mut self, id: &str, new: UserCredential) -> Result<(), StoreError> {
        if self.view().belongs_in_cluster(id) {
            return self.edit_cluster(|cluster| {
                keys_mut(cluster).users.insert(id.to_owned(), new);
            });
        }
        self.edit_row(id, |row: &mut StoredClient| row.credential = Some(new))
    }

    /// Like [`Self::put_credential`], for the settings of a provider.
    pub fn put_provider(&mut self, id: &str, new: IdentityProvider) -> Result<(), StoreError> {
        if self.view().belongs_in_cluster(id) {
            return self.edit_cluster(|cluster| {
                keys_mut(cluster).providers.insert(id.to_owned(), new);
            });
        }
        self.edit_row(id, |row: &mut StoredProvider| row.provider = Some(new))
    }

    /// Applies `edit` to every client, and writes those that it changes.
    pub fn update_clients(&mut self, edit: impl Fn(&mut ApiClient)) -> Result<(), StoreError> {
        if !self.view().clients_in_cluster().is_empty() {
            self.edit_cluster(|cluster| cluster.api_clients.iter_mut().for_each(&edit))?;
        }

        let mut changed = Vec::new();
        for stored in self.view().clients_in_tables() {
            let mut client = stored.clone();
            edit(&mut client);
            if client != *stored {
                changed.push(client);
            }
        }
        changed.into_iter().try_for_each(|client| self.put_client_in_table(client))
    }

    /// Removes the clients that `keep` rejects, with their credentials and settings.
    pub fn retain_clients(&mut self, keep: impl Fn(&ApiClient) -> bool) -> Result<(), StoreError> {
        if !self.view().clients_in_cluster().iter().all(&keep) {
            self.edit_cluster(|cluster| {
                let (kept, removed): (Vec<_>, Vec<_>) =
                    cluster.api_clients.drain(..).partition(&keep);
                cluster.api_clients = kept;
                for ApiClient { id, .. } in &removed {
                    keys_mut(cluster).users.remove(id);
                    keys_mut(cluster).providers.remove(id);
                }
            })?;
        }

        self.retain_rows(|row: &StoredClient| row.client.as_ref().is_some_and(&keep))?;
        self.retain_rows(|row: &StoredSession| row.client.as_ref().is_some_and(&keep))?;
        self.retain_rows(|row: &StoredProvider| row.client.as_ref().is_some_and(&keep))
    }

    /// Remembers the digest of an ID token with its expiry. Returns `false` if it is already known.
    pub fn use_token(&mut self, digest: &str, expiry_secs: u64) -> Result<bool, StoreError> {
        let view = self.view();
        let id = token_id(digest);
        if view.get::<UsedToken>(Id::new(&id)).is_some()
            || view.keys_in_cluster().is_some_and(|keys| keys.used_tokens.contains_key(digest))
        {
            return Ok(false);
        }

        if view.has_account_tables() {
            self.create(UsedToken { id, meta: None, expiry_secs })?;
        } else {
            self.edit_cluster(|cluster| {
                keys_mut(cluster).used_tokens.insert(digest.to_owned(), expiry_secs);
            })?;
        }
        Ok(true)
    }

    /// Forgets the ID tokens that have expired at `cutoff_secs`.
    pub fn forget_tokens(&mut self, cutoff_secs: u64) -> Result<(), StoreError> {
        if self.view().keys_in_cluster().is_some() {
            self.edit_cluster(|cluster| {
                keys_mut(cluster).used_tokens.retain(|_, expiry| *expiry > cutoff_secs);
            })?;
        }
        self.retain_rows(|token: &UsedToken| token.expiry_secs > cutoff_secs)
    }

    /// Moves everything from the cluster object to the tables, if the cluster version allows that.
    /// `convert` returns a credential in the format of the tables.
    pub fn move_accounts_to_tables(
        &mut self,
        convert: impl Fn(UserCredential) -> UserCredential,
    ) -> Result<(), StoreError> {
        if !self.view().has_account_tables() {
            return Ok(());
        }

        let mut clients = Vec::new();
        let mut keys = None;
        self.edit_cluster(|cluster| {
            clients = std::mem::take(&mut cluster.api_clients);
            keys = cluster.keys.as_mut().and_then(|keys| keys.sign_in.take());
        })?;
        let SignInKeys { mut users, mut providers, used_tokens } = keys.unwrap_or_default();

        for client in clients {
            let id = client.id.clone();
            self.put_client_in_table(client)?;
            if let Some(credential) = users.remove(&id) {
                self.put_credential(&id, convert(credential))?;
            }
            if let Some(provider) = providers.remove(&id) {
                self.put_provider(&id, provider)?;
            }
        }
        for (digest, expiry_secs) in used_tokens {
            self.use_token(&digest, expiry_secs)?;
        }
        Ok(())
    }

    /// Removes the objects of kind `T` that `keep` rejects.
    pub fn retain_rows<T: Stored>(&mut self, keep: impl Fn(&T) -> bool) -> Result<(), StoreError> {
        let rejected = self.view().all::<T>().filter(|row| !keep(row));
        let ids: Vec<String> = rejected.map(|row| row.id().as_str().to_owned()).collect();
        ids.iter().try_for_each(|id| self.remove::<T>(Id::new(id)))
    }

    fn put_client_in_table(&mut self, new: ApiClient) -> Result<(), StoreError> {
        let id = new.id.clone();
        let kind = new.kind();
        let client = Some(new);

        if self.view().client(&id).is_none() {
            return match kind {
                ClientKind::Session => self.create(StoredSession { id, client, meta: None }),
                ClientKind::Provider => {
                    self.create(StoredProvider { id, client, ..StoredProvider::default() })
                }
                ClientKind::Certificate | ClientKind::User => {
                    self.create(StoredClient { id, client, ..StoredClient::default() })
                }
            };
        }
        match kind {
            ClientKind::Session => {
                self.edit_row(&id, |row: &mut StoredSession| row.client = client)
            }
            ClientKind::Provider => {
                self.edit_row(&id, |row: &mut StoredProvider| row.client = client)
            }
            ClientKind::Certificate | ClientKind::User => {
                self.edit_row(&id, |row: &mut StoredClient| row.client = client)
            }
        }
    }

    /// Updates an object, unless `edit` leaves it unchanged.
    fn edit_row<T: Stored>(
        &mut self,
        id: &str,
        edit: impl FnOnce(&mut T),
    ) -> Result<(), StoreError> {
        let Some(stored) = self.view().get::<T>(Id::new(id)) else {
            return Err(StoreError::NotFound { kind: T::NOUN, id: id.to_owned() });
        };
        let mut row = stored.clone();
        edit(&mut row);
        if row == *stored { Ok(()) } else { self.update(row) }
    }

    fn edit_cluster(&mut self, edit: impl FnOnce(&mut Cluster)) -> Result<(), StoreError> {
        let id = self.view().cluster().map(|cluster| cluster.id.clone()).unwrap_or_default();
        self.edit_row(&id, edit)
    }
}

impl Change {
    /// Returns whether the object is a row of the tables of clients, sessions, providers and people.
    pub fn is_account(&self) -> bool {
        matches!(
            object::kind(&self.object),
            Kind::StoredClient
                | Kind::StoredSession
                | Kind::StoredProvider
                | Kind::UsedToken
                | Kind::Person
        )
    }
}

fn keys_mut(cluster: &mut Cluster) -> &mut SignInKeys {
    cluster.keys.get_or_insert_default().sign_in.get_or_insert_default()
}

/// Shortens a digest in base64 to an ID, which keeps 186 bits.
fn token_id(digest: &str) -> String {
    digest.chars().take(MAX_ID_BYTES).collect()
}
