//! Maps the RPCs of the `Scheduling` service to their handlers and audited objects.

use crate::{Control, dry_run, rebalance};

crate::control_service! {
    impl scheduling_server::Scheduling for Control;

    explain_placement(ExplainPlacementRequest) -> ExplainPlacementResponse = dry_run::explain;
    rebalance(RebalanceRequest) -> RebalanceResponse = rebalance::rebalance,
        audit |_, _| "cluster".into();
    simulate_change(SimulateChangeRequest) -> SimulateChangeResponse = dry_run::simulate;
}
