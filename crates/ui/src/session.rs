//! Sessions of the web UI, the same for the local and the TLS server. A session has two secrets. Its cookie authenticates page
//! loads. Its page key is required for everything else, because browsers send cookies to every port of a host: the key is kept
//! in local storage, which is private to one origin.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::id::random_id;
use tokio::time::{Instant, sleep};

use crate::line::Line;

/// A key that nobody has used by then is worth nothing any more.
const KEY_LIFE: Duration = Duration::from_secs(120);
/// Nobody stays logged in who has not been seen for so long.
const SESSION_LIFE: Duration = Duration::from_secs(12 * 60 * 60);
/// Browsers that are logged in at the same time.
const SESSIONS: usize = 256;
/// Connections by which a user keeps his place, whoever else wants it: enough for several people with one client's file.
pub const SEATS: usize = 64;
/// Between two looks whether somebody may stay who has something open.
const LOOK: Duration = Duration::from_secs(1);

/// Somebody who is logged in.
#[derive(Clone)]
pub struct User {
    /// As the managers know him.
    pub name: String,
    /// Speaks with the managers in his name, so that they judge what he may do.
    pub line: Line,
    is_refused: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl User {
    /// Somebody who may stay for as long as there are pages.
    pub fn new(name: String, line: Line) -> Self {
        Self { name, line, is_refused: Arc::new(|| false) }
    }

    /// Has him sent away as soon as `is_refused` says so.
    #[must_use]
    pub fn until(self, is_refused: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { is_refused: Arc::new(is_refused), ..self }
    }

    /// Waits until he is to be sent away, to cut off what he has open.
    pub async fn refused(self) {
        while !(self.is_refused)() {
            sleep(LOOK).await;
        }
    }
}

/// A key that opens nothing. Keys are too long to be guessed, so wrong ones keep nobody out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this link was used already, or is too old")]
pub struct UnknownKey;

/// Counts the connections of each user that keep their place. Clones share them.
#[derive(Clone, Default)]
pub struct Seats(Arc<Mutex<HashMap<String, usize>>>);

/// One of them, until it is dropped.
pub struct Seat {
    seats: Seats,
    name: String,
}

impl Seats {
    /// One for the user of this name; `None` if he has enough.
    pub fn take(&self, name: &str) -> Option<Seat> {
        let mut taken = self.0.lock();
        let count = taken.entry(name.to_owned()).or_default();
        if *count >= SEATS {
            return None;
        }
        *count += 1;
        Some(Seat { seats: self.clone(), name: name.to_owned() })
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut taken = self.seats.0.lock();
        let left = taken.get(&self.name).map_or(0, |count| count.saturating_sub(1));
        if left > 0 {
            taken.insert(self.name.clone(), left);
        } else {
            taken.remove(&self.name);
        }
    }
}

/// All who are logged in, or may be.
#[derive(Default)]
pub struct Sessions(Mutex<Held>);

#[derive(Default)]
struct Held {
    invited: HashMap<String, (User, Instant)>,
    /// By cookie.
    open: HashMap<String, Session>,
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

/// Compares two secrets in a time that does not depend on their common prefix.
fn is_same_secret(one: &str, other: &str) -> bool {
    let difference = one.bytes().zip(other.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
    one.len() == other.len() && difference == 0
}

impl Sessions {
    /// Makes a key that lets `user` in once.
    pub fn invite(&self, user: User) -> String {
        let key = random_id();
        let mut held = self.0.lock();
        held.invited.retain(|_, (_, since)| since.elapsed() < KEY_LIFE);
        held.invited.insert(key.clone(), (user, Instant::now()));
        key
    }

    /// Exchanges a one-time token for a session.
    pub fn enter(&self, key: &str) -> Result<Credentials, UnknownKey> {
        let mut held = self.0.lock();
        match held.invited.remove(key) {
            Some((user, invited)) if invited.elapsed() < KEY_LIFE => Ok(held.open(user)),
            _ => Err(UnknownKey),
        }
    }

    /// Opens a session for an authenticated user.
    pub fn open(&self, user: User) -> Credentials {
        self.0.lock().open(user)
    }

    /// Authenticates a request by its cookie and page key.
    pub fn authenticate(&self, cookie: &str, page_key: &str) -> Option<Authenticated> {
        let mut held = self.0.lock();
        let session = held.open.get_mut(cookie)?;
        if session.last_seen.elapsed() < SESSION_LIFE && !(session.user.is_refused)() {
            session.last_seen = Instant::now();
            let has_page_key = is_same_secret(&session.page_key, page_key);
            return Some(Authenticated { user: session.user.clone(), has_page_key });
        }
        held.open.remove(cookie);
        None
    }

    /// Ends a session.
    pub fn close(&self, cookie: &str) {
        self.0.lock().open.remove(cookie);
    }
}

impl Held {
    fn open(&mut self, user: User) -> Credentials {
        self.open.retain(|_, session| session.last_seen.elapsed() < SESSION_LIFE);
        if self.open.len() >= SESSIONS
            && let Some(cookie) = self.dispensable()
        {
            self.open.remove(&cookie);
        }
        let is_closed = Arc::new(AtomicBool::new(false));
        let (closed, is_revoked) = (is_closed.clone(), user.is_refused.clone());
        let user = user.until(move || closed.load(Ordering::Relaxed) || is_revoked());
        let (cookie, page_key) = (random_id(), random_id());
        let session =
            Session { user, page_key: page_key.clone(), last_seen: Instant::now(), is_closed };
        self.open.insert(cookie.clone(), session);
        Credentials { cookie, page_key }
    }

    /// The cookie of the session that makes room for another one: of whoever has most, so that he logs out nobody but himself.
    fn dispensable(&self) -> Option<String> {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        for Session { user, .. } in self.open.values() {
            *counts.entry(&user.name).or_default() += 1;
        }
        let (most, _) = counts.into_iter().max_by_key(|(_, count)| *count)?;
        let his = self.open.iter().filter(|(_, session)| session.user.name == most);
        his.min_by_key(|(_, session)| session.last_seen).map(|(cookie, _)| cookie.clone())
    }
}

#[cfg(test)]
mod tests {
    use swarm_client::Client;

    use super::*;

    impl Sessions {
        fn user(&self, cookie: &str) -> Option<User> {
            self.authenticate(cookie, "").map(|found| found.user)
        }
    }

    fn user() -> User {
        named("ann")
    }

    fn named(name: &str) -> User {
        let connect = || Client::new("/nonexistent".into());
        User::new(name.into(), Line::new(Arc::new(connect)))
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_opens_one_session_and_not_for_long() {
        let sessions = Sessions::default();
        let (first, second) = (sessions.invite(user()), sessions.invite(user()));
        let cookie = sessions.enter(&first).unwrap().cookie;
        assert_eq!(sessions.user(&cookie).map(|user| user.name).as_deref(), Some("ann"));
        assert_eq!(sessions.enter(&first), Err(UnknownKey));
        assert!(sessions.user(&first).is_none(), "a key is no cookie");
        tokio::time::advance(KEY_LIFE).await;
        assert_eq!(sessions.enter(&second), Err(UnknownKey));
        tokio::time::advance(SESSION_LIFE).await;
        assert!(sessions.user(&cookie).is_none());
    }

    #[tokio::test]
    async fn who_is_refused_meanwhile_is_logged_in_no_more() {
        let (sessions, is_refused) = (Sessions::default(), Arc::new(AtomicBool::new(false)));
        let asked = is_refused.clone();
        let cookie = sessions.open(user().until(move || asked.load(Ordering::Relaxed))).cookie;
        assert!(sessions.user(&cookie).is_some());
        is_refused.store(true, Ordering::Relaxed);
        assert!(sessions.user(&cookie).is_none());
    }

    #[test]
    fn nobody_keeps_all_places() {
        let seats = Seats::default();
        let mut taken: Vec<Seat> = (0..SEATS).filter_map(|_| seats.take("eve")).collect();
        assert_eq!(taken.len(), SEATS);
        assert!(seats.take("eve").is_none() && seats.take("ann").is_some());
        taken.pop();
        assert!(seats.take("eve").is_some());
    }

    #[tokio::test]
    async fn who_logs_in_again_and_again_logs_out_nobody_else() {
        let sessions = Sessions::default();
        let ann = sessions.open(user()).cookie;
        let eve: Vec<String> = (0..=SESSIONS).map(|_| sessions.open(named("eve")).cookie).collect();
        let left = [&ann, &eve[0], &eve[SESSIONS]].map(|cookie| sessions.user(cookie).is_some());
        assert_eq!(left, [true, false, true]);
    }
}
