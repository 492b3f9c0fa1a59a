//! Rebalances tasks across nodes on request.

use swarm_access::error::ApiError;
use swarm_orchestrator::{Relocation, plan_relocations, relocate};
use swarm_rpc::{RebalanceRequest, RebalanceResponse, TaskMove};
use swarm_scheduler::RebalanceLimits;

use crate::context::ControlContext;

/// Maximum number of task moves per request.
const MAX_MOVES: u64 = 100;
/// Minimum difference in task count between nodes that justifies a move.
const MIN_IMBALANCE: usize = 2;

/// Plans moves of tasks to less loaded nodes, and starts them unless the request is a dry run.
pub async fn rebalance(
    context: &ControlContext,
    request: RebalanceRequest,
) -> Result<RebalanceResponse, ApiError> {
    let max_moves = if request.max_moves == 0 { MAX_MOVES } else { request.max_moves };
    if max_moves > MAX_MOVES {
        return Err(ApiError::Invalid(format!(
            "invalid number of moves {max_moves}: expected 1 to {MAX_MOVES}"
        )));
    }

    let view = context.view().await?;
    let now = context.clock.now();
    let limits = RebalanceLimits {
        max_moves: usize::try_from(max_moves).unwrap_or(usize::MAX),
        min_task_difference: MIN_IMBALANCE,
    };

    // Comparing all services on all nodes would block the runtime.
    let moves = tokio::task::spawn_blocking(move || plan_relocations(&view, now, limits))
        .await
        .map_err(|error| ApiError::Internal(format!("failed to plan task moves: {error}")))?;

    if !request.dry_run && !moves.is_empty() {
        context.write_idempotent(|tx| Ok(relocate(tx, &moves)?)).await?;
    }
    Ok(RebalanceResponse { moves: moves.into_iter().map(to_task_move).collect() })
}

fn to_task_move(relocation: Relocation) -> TaskMove {
    let Relocation { task, from_hostname, to_hostname, reason } = relocation;
    TaskMove { name: task.slot_name(), from: from_hostname, to: to_hostname, reason }
}
