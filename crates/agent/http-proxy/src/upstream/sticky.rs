//! The cookie that binds a client to a task.

use aws_lc_rs::digest;
use http::header::{COOKIE, SET_COOKIE};
use http::{HeaderMap, HeaderValue};

use crate::client::Scheme;

const TOKEN_BYTES: usize = 16;

/// Value of the cookie. It is a hash of the random task ID: equal on all nodes, and without
/// information about the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token([u8; TOKEN_BYTES]);

impl Token {
    /// Returns the token of a task.
    pub fn of_task(task_id: &str) -> Self {
        let mut token = [0; TOKEN_BYTES];
        let hash = digest::digest(&digest::SHA256, task_id.as_bytes());
        token.copy_from_slice(&hash.as_ref()[..TOKEN_BYTES]);
        Self(token)
    }

    /// Returns the first valid token in the request's cookies with this name.
    pub fn from_request(headers: &HeaderMap, name: &str) -> Option<Self> {
        let lines = headers.get_all(COOKIE).into_iter();
        lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';')).find_map(|cookie| {
            let value = cookie.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"=")?;
            let mut token = [0; TOKEN_BYTES];
            hex::decode_to_slice(value, &mut token).ok().map(|()| Self(token))
        })
    }

    /// Adds the cookie to the headers of a response.
    pub fn set_cookie(self, headers: &mut HeaderMap, name: &str, scheme: Scheme) {
        let secure = if scheme == Scheme::Https { "; Secure" } else { "" };
        let cookie = format!("{name}={}; Path=/; HttpOnly{secure}", hex::encode(self.0));
        // The managers admit only valid cookie names.
        if let Ok(cookie) = HeaderValue::try_from(cookie) {
            headers.append(SET_COOKIE, cookie);
        }
    }
}
