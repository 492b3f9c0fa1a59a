//! Reads the files that the TLS options of a log driver name.

use swarm_http_client::{Error, Identity, Tls, read_pem_file};
use swarm_spec::log_driver::destination;

/// Returns the TLS settings for a receiver. Performs blocking I/O.
pub fn load(options: &destination::Tls) -> Result<Tls, Error> {
    let mut tls = Tls {
        server_name: options.server_name.clone(),
        skip_verify: options.skip_verify,
        ..Tls::default()
    };

    if let Some(path) = &options.ca {
        tls.trusted.push(read_pem_file(path)?);
    }
    if let (Some(certificate), Some(key)) = (&options.cert, &options.key) {
        let certificate = read_pem_file(certificate)?;
        tls.identity = Some(Identity { certificate, key: read_pem_file(key)? });
    }
    Ok(tls)
}
