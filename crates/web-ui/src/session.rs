//! Web UI sessions, used by both the local and the TLS server.
//!
//! A session has two secrets. The cookie authenticates page loads. All other requests also require
//! the page key. The cookie alone is not sufficient, because browsers send it to every port of a
//! host, whereas the page key is kept in local storage, which only this origin can read.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::id::random_id;
use swarm_api::{ApiClient, ClientKind};
use swarm_client::Connection;
use tokio::time::{Instant, sleep};

use crate::permissions::Permissions;

/// Lifetime of an unused login token.
const TOKEN_LIFETIME: Duration = Duration::from_secs(120);
/// Inactivity period after which a session expires.
const SESSION_TIMEOUT: Duration = Duration::from_secs(12 * 60 * 60);
/// Time after signing in at which even an active session ends, so that a stolen one does too.
const SESSION_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);
/// Maximum number of concurrent sessions.
const MAX_SESSIONS: usize = 256;
/// Maximum number of connections per user that the server does not evict when it reaches its
/// connection limit. The value is high because several people may share one client certificate.
pub const MAX_PERMITS_PER_USER: usize = 64;
/// Interval for checking whether a user with open streams has been revoked.
const REVOCATION_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A logged-in user.
#[derive(Clone)]
pub struct User {
    /// The user's name as registered with the managers.
    pub name: String,
    /// Connection that acts on behalf of the user, so that the managers authorize each call.
    pub connection: Connection,
    pub(crate) permissions: Permissions,
    /// Whether the managers store this sign-in, so that logging out must remove it there.
    pub(crate) is_stored_session: bool,
    is_revoked: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl User {
    /// Creates a node's local user, who is an admin and is never revoked.
    pub fn new(name: String, connection: Connection) -> Self {
        Self {
            name,
            connection,
            permissions: Permissions::admin(),
            is_stored_session: false,
            is_revoked: Arc::new(|| false),
        }
    }

    /// Creates a user with the name and the role of an API client.
    pub fn for_client(client: ApiClient, connection: Connection) -> Self {
        let permissions = Permissions::of(&client);
        // `swarmctl ui` borrows the certificate of a context, which must outlive a logout.
        let is_stored_session =
            client.kind() == ClientKind::Session && client.root_ca_digest.is_empty();
        Self { permissions, is_stored_session, ..Self::new(client.name, connection) }
    }

    /// Sets the callback that determines whether the user's access has been revoked.
    #[must_use]
    pub fn with_revocation(self, is_revoked: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { is_revoked: Arc::new(is_revoked), ..self }
    }

    /// Waits until the user's access is revoked. Used to close open streams.
    pub async fn wait_revoked(self) {
        while !(self.is_revoked)() {
            sleep(REVOCATION_POLL_INTERVAL).await;
        }
    }
}

/// Error for an unknown or expired login token. Tokens are too long to guess, so failed attempts do
/// not cause a lockout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the login link has expired or was already used")]
pub struct InvalidToken;

/// Counts the connections of each user that are exempt from eviction. Clones share the same counts.
#[derive(Clone, Default)]
pub struct Permits(Arc<Mutex<HashMap<String, usize>>>);

/// A permit for one connection, released on drop.
pub struct Permit {
    permits: Permits,
    user_name: String,
}

impl Permits {
    /// Acquires a permit for the user `name`. Returns `None` if the user has reached the limit.
    pub fn try_acquire(&self, name: &str) -> Option<Permit> {
        let mut counts = self.0.lock();
        let count = counts.entry(name.to_owned()).or_default();
        if *count >= MAX_PERMITS_PER_USER {
            return None;
        }
        *count += 1;
        Some(Permit { permits: self.clone(), user_name: name.to_owned() })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.permits.0.lock();
        let remaining = counts.get(&self.user_name).map_or(0, |count| count.saturating_sub(1));
        if remaining > 0 {
            counts.insert(self.user_name.clone(), remaining);
        } else {
            counts.remove(&self.user_name);
        }
    }
}

/// Store of active sessions and pending login tokens.
#[derive(Default)]
pub struct Sessions(Mutex<SessionState>);

#[derive(Default)]
struct SessionState {
    /// Unused login tokens, each with its user and issue time.
    login_tokens: HashMap<String, (User, Instant)>,
    /// Sessions keyed by cookie.
    sessions: HashMap<String, Session>,
}

/// The secrets of a new session.
#[derive(Debug, PartialEq, Eq)]
pub struct Credentials {
    pub cookie: String,
    pub page_key: String,
}

struct Session {
    user: User,
    page_key: String,
    last_seen: Instant,
    /// Set when the session is removed, which closes its streams and terminals.
    is_closed: Arc<AtomicBool>,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }
}

/// The user of a request with a valid cookie.
pub struct Authenticated {
    pub user: User,
    /// Whether the request also had the session's page key.
    pub has_page_key: bool,
}

/// Compares two secrets in constant time.
fn is_same_secret(left: &str, right: &str) -> bool {
    let difference = left.bytes().zip(right.bytes()).fold(0, |acc, (a, b)| acc | (a ^ b));
    left.len() == right.len() && difference == 0
}

impl Sessions {
    /// Issues a one-time login token for `user`.
    pub fn issue_token(&self, user: User) -> String {
        let token = random_id();
        let mut state = self.0.lock();
        state.login_tokens.retain(|_, (_, issued_at)| issued_at.elapsed() < TOKEN_LIFETIME);
        state.login_tokens.insert(token.clone(), (user, Instant::now()));
        token
    }

    /// Exchanges a one-time token for a session.
    pub fn redeem_token(&self, token: &str) -> Result<Credentials, InvalidToken> {
        let mut state = self.0.lock();
        match state.login_tokens.remove(token) {
            Some((user, issued_at)) if issued_at.elapsed() < TOKEN_LIFETIME => Ok(state.open(user)),
            _ => Err(InvalidToken),
        }
    }

    /// Opens a session for a user who has signed in. It ends after a day, with its
    /// streams and terminals.
    pub fn open(&self, user: User) -> Credentials {
        let ends_at = Instant::now() + SESSION_LIFETIME;
        let is_revoked = user.is_revoked.clone();
        let user = user.with_revocation(move || Instant::now() >= ends_at || is_revoked());
        self.0.lock().open(user)
    }

    /// Authenticates a request by its cookie and page key.
    pub fn authenticate(&self, cookie: &str, page_key: &str) -> Option<Authenticated> {
        let mut state = self.0.lock();
        let session = state.sessions.get_mut(cookie)?;
        if session.last_seen.elapsed() < SESSION_TIMEOUT && !(session.user.is_revoked)() {
            session.last_seen = Instant::now();
            let has_page_key = is_same_secret(&session.page_key, page_key);
            return Some(Authenticated { user: session.user.clone(), has_page_key });
        }

        state.sessions.remove(cookie);
        None
    }

    /// Closes a session.
    pub fn close(&self, cookie: &str) {
        self.0.lock().sessions.remove(cookie);
    }
}

impl SessionState {
    /// Opens a session, evicting another one if [`MAX_SESSIONS`] has been reached.
    fn open(&mut self, user: User) -> Credentials {
        self.sessions.retain(|_, session| session.last_seen.elapsed() < SESSION_TIMEOUT);
        if self.sessions.len() >= MAX_SESSIONS
            && let Some(cookie) = self.eviction_candidate()
        {
            self.sessions.remove(&cookie);
        }

        let is_closed = Arc::new(AtomicBool::new(false));
        let closed = is_closed.clone();
        let is_revoked = user.is_revoked.clone();
        let user = user.with_revocation(move || closed.load(Ordering::Relaxed) || is_revoked());

        let cookie = random_id();
        let page_key = random_id();
        let session =
            Session { user, page_key: page_key.clone(), last_seen: Instant::now(), is_closed };
        self.sessions.insert(cookie.clone(), session);
        Credentials { cookie, page_key }
    }

    /// Returns the cookie of the session to evict: the least recently used session of the user with
    /// the most sessions. Repeated logins by one user therefore cannot evict other users.
    fn eviction_candidate(&self) -> Option<String> {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        for Session { user, .. } in self.sessions.values() {
            *counts.entry(&user.name).or_default() += 1;
        }

        let (top_user, _) = counts.into_iter().max_by_key(|(_, count)| *count)?;
        let candidates = self.sessions.iter().filter(|(_, session)| session.user.name == top_user);
        candidates.min_by_key(|(_, session)| session.last_seen).map(|(cookie, _)| cookie.clone())
    }
}

#[cfg(test)]
mod tests {
    use swarm_client::Client;

    use super::*;

    impl Sessions {
        fn user(&self, cookie: &str) -> Option<User> {
            self.authenticate(cookie, "").map(|auth| auth.user)
        }
    }

    fn user() -> User {
        named_user("ann")
    }

    fn named_user(name: &str) -> User {
        let connect = || Client::new("/nonexistent".into());
        User::new(name.into(), Connection::new(Arc::new(connect)))
    }

    #[tokio::test(start_paused = true)]
    async fn token_is_single_use_and_expires() {
        let sessions = Sessions::default();
        let (first, second) = (sessions.issue_token(user()), sessions.issue_token(user()));
        let cookie = sessions.redeem_token(&first).unwrap().cookie;
        assert_eq!(sessions.user(&cookie).map(|user| user.name).as_deref(), Some("ann"));
        assert_eq!(sessions.redeem_token(&first), Err(InvalidToken));
        assert!(sessions.user(&first).is_none(), "token should not be valid as a cookie");
        tokio::time::advance(TOKEN_LIFETIME).await;
        assert_eq!(sessions.redeem_token(&second), Err(InvalidToken));
        tokio::time::advance(SESSION_TIMEOUT).await;
        assert!(sessions.user(&cookie).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn activity_does_not_extend_a_session_beyond_its_lifetime() {
        let sessions = Sessions::default();
        let cookie = sessions.open(user()).cookie;
        let streaming = sessions.user(&cookie).unwrap();

        for _ in 0..4 {
            assert!(sessions.user(&cookie).is_some());
            tokio::time::advance(SESSION_LIFETIME / 4).await;
        }
        assert!((streaming.is_revoked)() && sessions.user(&cookie).is_none());
    }

    #[tokio::test]
    async fn revoked_user_loses_session() {
        let (sessions, is_revoked) = (Sessions::default(), Arc::new(AtomicBool::new(false)));
        let flag = is_revoked.clone();
        let cookie =
            sessions.open(user().with_revocation(move || flag.load(Ordering::Relaxed))).cookie;
        assert!(sessions.user(&cookie).is_some());
        is_revoked.store(true, Ordering::Relaxed);
        assert!(sessions.user(&cookie).is_none());
    }

    #[test]
    fn permits_are_limited_per_user() {
        let permits = Permits::default();
        let mut acquired: Vec<Permit> =
            (0..MAX_PERMITS_PER_USER).filter_map(|_| permits.try_acquire("eve")).collect();
        assert_eq!(acquired.len(), MAX_PERMITS_PER_USER);
        assert!(permits.try_acquire("eve").is_none() && permits.try_acquire("ann").is_some());
        acquired.pop();
        assert!(permits.try_acquire("eve").is_some());
    }

    #[tokio::test]
    async fn repeated_logins_do_not_evict_other_users() {
        let sessions = Sessions::default();
        let ann = sessions.open(user()).cookie;
        let eve: Vec<String> =
            (0..=MAX_SESSIONS).map(|_| sessions.open(named_user("eve")).cookie).collect();
        let is_active =
            [&ann, &eve[0], &eve[MAX_SESSIONS]].map(|cookie| sessions.user(cookie).is_some());
        assert_eq!(is_active, [true, false, true]);
    }
}
