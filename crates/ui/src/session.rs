//! Who uses the pages. Somebody is invited by a key that opens one session, and is then known by his cookie.

use std::collections::HashMap;
use std::sync::Arc;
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
    /// What his pages show besides the cookie, which his browser sends to whoever serves on another port of this host.
    key: Option<String>,
    is_refused: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl User {
    /// Somebody who may stay for as long as there are pages.
    pub fn new(name: String, line: Line) -> Self {
        Self { name, line, key: None, is_refused: Arc::new(|| false) }
    }

    /// Has his pages show `key` for whatever is more than what everybody sees.
    #[must_use]
    pub fn with_key(self, key: String) -> Self {
        Self { key: Some(key), ..self }
    }

    /// Whether one of his pages asks, which shows this key.
    pub fn is_on_page(&self, key: Option<&str>) -> bool {
        self.key.is_none() || self.key.as_deref() == key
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
    open: HashMap<String, (User, Instant)>,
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

    /// Opens a session, and returns its cookie.
    pub fn enter(&self, key: &str) -> Result<String, UnknownKey> {
        let mut held = self.0.lock();
        match held.invited.remove(key) {
            Some((user, invited)) if invited.elapsed() < KEY_LIFE => Ok(held.open(user)),
            _ => Err(UnknownKey),
        }
    }

    /// Opens a session for somebody who has proved who he is, and returns its cookie.
    pub fn open(&self, user: User) -> String {
        self.0.lock().open(user)
    }

    /// Whose cookie it is.
    pub fn user(&self, cookie: &str) -> Option<User> {
        let mut held = self.0.lock();
        let (user, seen) = held.open.get_mut(cookie)?;
        if seen.elapsed() < SESSION_LIFE && !(user.is_refused)() {
            *seen = Instant::now();
            return Some(user.clone());
        }
        held.open.remove(cookie);
        None
    }
}

impl Held {
    fn open(&mut self, user: User) -> String {
        self.open.retain(|_, (_, seen)| seen.elapsed() < SESSION_LIFE);
        if self.open.len() >= SESSIONS
            && let Some(cookie) = self.dispensable()
        {
            self.open.remove(&cookie);
        }
        let cookie = random_id();
        self.open.insert(cookie.clone(), (user, Instant::now()));
        cookie
    }

    /// The cookie of the session that makes room for another one: of whoever has most, so that he logs out nobody but himself.
    fn dispensable(&self) -> Option<String> {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        for (user, _) in self.open.values() {
            *counts.entry(&user.name).or_default() += 1;
        }
        let (most, _) = counts.into_iter().max_by_key(|(_, count)| *count)?;
        let his = self.open.iter().filter(|(_, (user, _))| user.name == most);
        his.min_by_key(|(_, (_, seen))| *seen).map(|(cookie, _)| cookie.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use swarm_client::Client;

    use super::*;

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
        let cookie = sessions.enter(&first).unwrap();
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
        let cookie = sessions.open(user().until(move || asked.load(Ordering::Relaxed)));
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
        let ann = sessions.open(user());
        let eve: Vec<String> = (0..=SESSIONS).map(|_| sessions.open(named("eve"))).collect();
        let left = [&ann, &eve[0], &eve[SESSIONS]].map(|cookie| sessions.user(cookie).is_some());
        assert_eq!(left, [true, false, true]);
    }
}
