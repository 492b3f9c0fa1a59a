//! The table of single faults: what each cost the clients of the other nodes, and its diagnosis.

use std::ops::Range;
use std::time::Duration;

use crate::timeline::Request;

/// A round with one fault.
#[derive(Debug)]
pub struct Observation {
    pub fault: String,
    pub nodes: Vec<String>,
    /// From the start of the injection until the nodes have recovered.
    pub period: Range<Duration>,
    pub injected_at: Duration,
    /// Time at which the first write that started after the injection was acknowledged.
    pub written_at: Option<Duration>,
    /// The codes of the problems that `doctor` reported for the nodes.
    pub codes: Vec<String>,
}

/// Returns the table in Markdown, with one row per observation.
pub fn format(observations: &[Observation], requests: &[Request]) -> String {
    let mut table = "| Fault | Node | Requests lost | Last lost after | Next write after | \
                     `doctor` |\n|---|---|---|---|---|---|\n"
        .to_owned();
    for observation in observations {
        table += &row(observation, requests);
    }
    table
}

fn row(observation: &Observation, requests: &[Request]) -> String {
    let Observation { fault, nodes, period, injected_at, written_at, codes } = observation;
    let mut total = 0;
    let mut lost = Vec::new();

    for request in requests.iter().filter(|request| !nodes.contains(&request.node)) {
        let start = request.period.start;
        if request.kind.is_traffic() && period.contains(&start) {
            total += 1;
            lost.extend(request.error.as_ref().map(|_| start));
        }
    }

    let after = |time: Option<&Duration>| match time {
        Some(time) => format!("{:.1} s", time.saturating_sub(*injected_at).as_secs_f64()),
        None => "-".to_owned(),
    };
    let codes: Vec<String> = codes.iter().map(|code| format!("`{code}`")).collect();
    format!(
        "| `{fault}` | {} | {} of {total} | {} | {} | {} |\n",
        nodes.join(", "),
        lost.len(),
        after(lost.iter().max()),
        after(written_at.as_ref()),
        if codes.is_empty() { "-".to_owned() } else { codes.join(", ") },
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timeline::Kind;

    #[test]
    fn row_counts_only_the_requests_through_other_nodes_during_the_fault() {
        let at = Duration::from_secs;
        let request = |kind, node: &str, start, has_failed: bool| Request {
            kind,
            node: node.into(),
            period: at(start)..at(start + 1),
            error: has_failed.then(String::new),
        };
        let requests = [
            request(Kind::Port, "m1", 5, true),
            request(Kind::Port, "m1", 12, true),
            request(Kind::Vip, "m1", 13, false),
            request(Kind::Https, "w1", 15, true),
            request(Kind::Api, "m1", 13, false),
        ];
        let observation = Observation {
            fault: "pause".into(),
            nodes: vec!["w1".into()],
            period: at(10)..at(20),
            injected_at: at(10),
            written_at: Some(at(14)),
            codes: vec!["node-down".into()],
        };
        let expected = "| `pause` | w1 | 1 of 2 | 2.0 s | 4.0 s | `node-down` |\n";
        assert_eq!(row(&observation, &requests), expected);
    }
}
