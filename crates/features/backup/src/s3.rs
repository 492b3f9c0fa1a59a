//! The S3 requests that restic does not make for us: [ListObjectsV2] and [GetBucketVersioning], with
//! [Signature Version 4].
//!
//! [GetBucketVersioning]: https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketVersioning.html
//! [ListObjectsV2]: https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectsV2.html
//! [Signature Version 4]: https://docs.aws.amazon.com/AmazonS3/latest/API/sig-v4-header-based-auth.html

use std::time::SystemTime;

use aws_lc_rs::{digest, hmac};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use prost_types::Timestamp;
use swarm_api::{BackupCredentials, BackupRepository};
use swarm_http_client::{Client, Options, StatusCode, Tls, Url};

use crate::AccessError;

const DEFAULT_REGION: &str = "us-east-1";
/// Maximum size of a response, which has at most 1,000 entries.
const MAX_RESPONSE_BYTES: u64 = 4 << 20;
/// Maximum number of requests for one listing.
const MAX_PAGES: usize = 100;
/// The characters that a signed query must escape.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Client for one bucket.
pub(crate) struct Bucket {
    client: Client,
    url: Url,
    region: String,
    credentials: BackupCredentials,
}

impl Bucket {
    /// Creates a client for the bucket at `url`, with the settings of `repository`.
    pub fn new(url: &str, repository: &BackupRepository) -> Result<Self, AccessError> {
        let tls = Tls::trusting(repository.ca_pem.as_str());
        let region = if repository.region.is_empty() { DEFAULT_REGION } else { &repository.region };

        Ok(Self {
            client: Client::new(url, Options { tls, ..Options::default() })?,
            url: Url::parse(url)?,
            region: region.to_owned(),
            credentials: repository.credentials.clone().unwrap_or_default(),
        })
    }

    /// Returns the names of the directories in `dir`, which ends with a slash. Stops early once it
    /// has more than `limit`.
    pub async fn list_directories(
        &self,
        dir: &str,
        limit: usize,
    ) -> Result<Vec<String>, AccessError> {
        let mut names = Vec::new();
        let mut token: Option<String> = None;

        for _ in 0..MAX_PAGES {
            let page = self.get(&listing_query(dir, token.as_deref()), "ListBucketResult").await?;
            names.extend(directory_names(&page));

            token = elements(&page, "NextContinuationToken").next().map(str::to_owned);
            if token.as_deref().is_none_or(str::is_empty) || names.len() > limit {
                return Ok(names);
            }
        }
        Err(format!("the listing of the bucket has more than {MAX_PAGES} pages").into())
    }

    /// Returns whether the bucket keeps the earlier versions of deleted and overwritten objects.
    pub async fn is_versioned(&self) -> Result<bool, AccessError> {
        // A signed query has "=" even after a parameter without a value.
        let response = self.get("versioning=", "VersioningConfiguration").await?;
        Ok(is_versioning_enabled(&response))
    }

    /// Returns the response to `query`, which must have the XML element `root`.
    async fn get(&self, query: &str, root: &str) -> Result<String, AccessError> {
        let mut url = self.url.clone();
        url.set_query(Some(query));

        let mut request = self.client.get(&url);
        if !self.credentials.access_key_id.is_empty() {
            let time = format_time(SystemTime::now());
            request = request
                .header("authorization", self.authorization(&url, &time))
                .header("x-amz-content-sha256", sha256(""))
                .header("x-amz-date", time);
        }

        let response = request.send().await?;
        let status = response.status();
        let body = String::from_utf8_lossy(&response.bytes(MAX_RESPONSE_BYTES).await?).into_owned();
        if !status.is_success() {
            return Err(describe_failure(status, &body).into());
        }
        if !body.contains(&format!("<{root}")) {
            return Err("the server does not respond like an S3 server".into());
        }
        Ok(body)
    }

    /// Returns the `Authorization` header of a GET request. The query of `url` must be sorted.
    fn authorization(&self, url: &Url, time: &str) -> String {
        const HEADERS: &str = "host;x-amz-content-sha256;x-amz-date";
        let BackupCredentials { access_key_id, secret_access_key, .. } = &self.credentials;

        let body_hash = sha256("");
        let request = format!(
            "GET\n{}\n{}\nhost:{}\nx-amz-content-sha256:{body_hash}\nx-amz-date:{time}\n\n\
             {HEADERS}\n{body_hash}",
            url.path(),
            url.query().unwrap_or_default(),
            url.authority()
        );

        let date = time.split('T').next().unwrap_or_default();
        let scope_parts = [date, &self.region, "s3", "aws4_request"];
        let mut key = format!("AWS4{secret_access_key}").into_bytes();
        for part in scope_parts {
            key = sign(&key, part);
        }

        let scope = scope_parts.join("/");
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(&request));
        format!(
            "AWS4-HMAC-SHA256 Credential={access_key_id}/{scope}, SignedHeaders={HEADERS}, \
             Signature={}",
            hex::encode(sign(&key, &text))
        )
    }
}

/// The status is `Suspended` after versioning was turned off, and absent if it never was on.
fn is_versioning_enabled(response: &str) -> bool {
    elements(response, "Status").any(|status| status.trim() == "Enabled")
}

/// Returns the query for one page of the listing of `dir`, sorted by parameter.
fn listing_query(dir: &str, token: Option<&str>) -> String {
    let query = format!("delimiter=%2F&list-type=2&prefix={}", utf8_percent_encode(dir, RESERVED));
    match token {
        Some(token) => {
            format!("continuation-token={}&{query}", utf8_percent_encode(token, RESERVED))
        }
        None => query,
    }
}

/// Returns the last component of each directory in a page, such as `db` for `volumes/db/`.
fn directory_names(page: &str) -> impl Iterator<Item = String> {
    elements(page, "CommonPrefixes")
        .flat_map(|entry| elements(entry, "Prefix"))
        .filter_map(|path| path.trim_end_matches('/').rsplit('/').next())
        .map(str::to_owned)
}

/// Returns the contents of the XML elements called `name`. Volume names contain no entities.
fn elements<'x>(xml: &'x str, name: &str) -> std::vec::IntoIter<&'x str> {
    let start = format!("<{name}>");
    let end = format!("</{name}>");

    let mut contents = Vec::new();
    for rest in xml.split(&start).skip(1) {
        contents.extend(rest.split_once(&end).map(|(content, _)| content));
    }
    contents.into_iter()
}

/// Describes an error response. Only its code is used, because the other elements can contain the
/// access key ID and the signature.
fn describe_failure(status: StatusCode, body: &str) -> String {
    let Some(code) = elements(body, "Code").next() else {
        return format!("the server responded with {status}");
    };

    let explanation = match code {
        "NoSuchBucket" => "the bucket does not exist",
        "AccessDenied" | "InvalidAccessKeyId" | "SignatureDoesNotMatch" => {
            "access denied; check the access key and its permissions"
        }
        "AuthorizationHeaderMalformed" | "PermanentRedirect" => "check the server and --region",
        _ => "the request failed",
    };
    format!("{explanation} ({code})")
}

/// Formats a time like `20260102T150405Z`.
fn format_time(time: SystemTime) -> String {
    Timestamp { nanos: 0, ..time.into() }.to_string().replace(['-', ':'], "")
}

fn sha256(text: &str) -> String {
    hex::encode(digest::digest(&digest::SHA256, text.as_bytes()))
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The values are those of the listing example in the specification of the signature.
    #[test]
    fn signature_matches_the_specification() {
        let credentials = Some(BackupCredentials {
            secret_access_key: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into(),
            ..BackupCredentials::default()
        });
        let repository = BackupRepository { credentials, ..BackupRepository::default() };
        let url = "https://examplebucket.s3.amazonaws.com/?max-keys=2&prefix=J";
        let bucket = Bucket::new(url, &repository).unwrap();

        let time = format_time(SystemTime::UNIX_EPOCH + Duration::from_millis(1_369_353_600_500));
        let header = bucket.authorization(&bucket.url, &time);
        let expected = "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7";
        assert!(header.ends_with(expected), "{header}");
    }

    #[test]
    fn suspended_versioning_is_no_protection() {
        let response = |body| format!("<VersioningConfiguration>{body}</VersioningConfiguration>");
        assert!(is_versioning_enabled(&response("<Status>Enabled</Status>")));
        assert!(!is_versioning_enabled(&response("<Status>Suspended</Status>")));
        assert!(!is_versioning_enabled(&response("<MfaDelete>Enabled</MfaDelete>")));
    }

    #[test]
    fn reads_the_directories_of_a_page_and_requests_the_next() {
        let page = "<Prefix>a/volumes/</Prefix>\
            <CommonPrefixes><Prefix>a/volumes/db/</Prefix></CommonPrefixes>\
            <CommonPrefixes><Prefix>a/volumes/wal/</Prefix></CommonPrefixes>";
        assert_eq!(directory_names(page).collect::<Vec<_>>(), ["db", "wal"]);

        let expected = "continuation-token=x%2B%3D&delimiter=%2F&list-type=2&prefix=a%2F";
        assert_eq!(listing_query("a/", Some("x+=")), expected);
    }
}
