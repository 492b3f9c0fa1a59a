//! Adapts the commands suggested in cluster errors to Docker clients.
//!
//! Managers and nodes suggest `swarmctl` commands, because they do not know which client sent the
//! request.

/// `swarmctl` commands and their Docker equivalents. Commands that Docker does not have are not
/// listed.
const EQUIVALENTS: [(&str, &str); 12] = [
    ("swarmctl info", "docker info"),
    ("swarmctl init", "docker swarm init"),
    ("swarmctl join", "docker swarm join"),
    ("swarmctl cluster join-token", "docker swarm join-token"),
    ("swarmctl cluster leave", "docker swarm leave"),
    ("swarmctl cluster unlock", "docker swarm unlock"),
    ("swarmctl node ", "docker node "),
    ("swarmctl image rm", "docker image rm"),
    ("swarmctl service ps", "docker service ps"),
    ("swarmctl service logs", "docker service logs"),
    ("swarmctl service rm", "docker service rm"),
    ("swarmctl service update", "docker service update"),
];

/// Replaces the `swarmctl` commands in `message` with their Docker equivalents.
pub fn with_docker_commands(message: &str) -> String {
    EQUIVALENTS.iter().fold(message.to_owned(), |text, (from, to)| text.replace(from, to))
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use crate::error::Error;

    #[test]
    fn suggests_docker_commands_if_they_exist() {
        for (command, expected) in [
            ("swarmctl cluster join-token worker", "docker swarm join-token worker"),
            ("swarmctl node demote m2", "docker node demote m2"),
            ("swarmctl network update --add-subnet", "swarmctl network update --add-subnet"),
        ] {
            let error = Error::from(Status::failed_precondition(format!("run '{command}'")));
            assert_eq!(error.message, format!("run '{expected}'"));
        }
    }
}
