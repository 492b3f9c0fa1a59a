//! `swarmctl rebalance`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::{RebalanceRequest, RebalanceResponse};

use crate::client::{Client, call};
use crate::natural_sort::natural_cmp;
use crate::output;
use crate::output::table;

#[derive(Args, Debug)]
pub struct RebalanceFlags {
    /// Show the planned moves without applying them
    #[arg(long)]
    dry_run: bool,
    /// Maximum number of tasks to move (1 to 100, default: as many as improve the balance)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=100))]
    max_moves: Option<u64>,
}

impl RebalanceFlags {
    /// Rebalances tasks and prints each move with its reason.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request =
            RebalanceRequest { max_moves: self.max_moves.unwrap_or(0), dry_run: self.dry_run };
        let response = call!(client, rebalance, request)?;
        Ok(output::multiline(&format_moves(response, self.dry_run))?)
    }
}

fn format_moves(mut response: RebalanceResponse, dry_run: bool) -> String {
    let count = response.moves.len();
    if count == 0 {
        let hint = "tasks with exclusive files or ports are never moved";
        return format!("No move would improve the balance ({hint}).\n");
    }

    response.moves.sort_by(|a, b| natural_cmp(&a.name, &b.name));
    let mut lines = vec!["TASK\tFROM\tTO\tREASON".to_owned()];
    for task in &response.moves {
        lines.push(format!("{}\t{}\t{}\t{}", task.name, task.from, task.to, task.reason));
    }

    let tasks = if count == 1 { "1 task".to_owned() } else { format!("{count} tasks") };
    let summary = if dry_run {
        format!("{tasks} would move. No changes were applied.")
    } else {
        format!("{tasks} will move. Each task stops after its replacement is running.")
    };
    format!("{}\n{summary}\n", table::align(&lines))
}

#[cfg(test)]
mod tests {
    use swarm_rpc::TaskMove;

    use super::*;

    #[test]
    fn formats_moves_and_balanced_cluster() {
        let task_move = TaskMove {
            name: "web.1".into(),
            from: "m1".into(),
            to: "w1".into(),
            reason: "rebalanced: 3 tasks are on m1, 0 on w1".into(),
        };
        let text = format_moves(RebalanceResponse { moves: vec![task_move] }, true);
        assert!(text.contains("web.1     m1        w1        rebalanced: 3 tasks"), "{text}");
        assert!(text.ends_with("\n\n1 task would move. No changes were applied.\n"), "{text}");
        let none = format_moves(RebalanceResponse::default(), false);
        assert!(none.starts_with("No move would improve the balance"), "{none}");
    }
}
