//! Limits the ACME orders of the stacks that operators or repositories write, so that they cannot
//! use up the rate limits of the account, which all stacks share. Pure.
//!
//! An order is charged before it is placed. The charge is stored in the host's certificate, which
//! outlives the route, so neither a leader change nor a removed route resets a limit.

use std::time::Duration;

use swarm_api::ingress::route::effective_routes;
use swarm_api::time::UnixTime;
use swarm_api::{AcmeAccount, Certificate, CertificateIssuer, OrderCharge, Service, stack};
use swarm_raft_store::View;

/// Period in which Let's Encrypt allows an account 300 orders.
const ORDER_PERIOD: Duration = Duration::from_secs(3 * 3600);
const MAX_ORDERS_PER_STACK: usize = 30;
/// Limit for all limited stacks together, which leaves half of the orders to the others.
const MAX_ORDERS: usize = 150;
/// Period in which Let's Encrypt limits the new certificates of a registered domain.
const HOST_PERIOD: Duration = Duration::from_secs(7 * 24 * 3600);

/// The limit that an order would exceed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LimitReached {
    #[error("stack {stack} has ordered certificates for {limit} other hosts within a week")]
    Hosts { stack: String, limit: u32 },
    #[error("stack {stack} has placed {MAX_ORDERS_PER_STACK} orders within three hours")]
    Orders { stack: String },
    #[error("the restricted stacks have placed {MAX_ORDERS} orders within three hours")]
    AllStacks,
}

/// Returns the stack that must be charged for the next order of `certificate`, if any.
pub(super) fn charged_stack<'v>(view: &'v View, certificate: &Certificate) -> Option<&'v str> {
    // The other hosts of a stack must never keep a certificate from being renewed, and the server
    // exempts renewals from these limits too. Only admins can request one early.
    let current = certificate.current.as_ref();
    let is_renewal = current.is_some_and(|current| current.issuer() == CertificateIssuer::Acme);
    if is_renewal || certificate.renewal_requested {
        return None;
    }

    // A host belongs to one stack, so any of its services will do.
    let service = view.all::<Service>().find(|service| {
        effective_routes(service).iter().any(|route| route.host == certificate.host())
    })?;
    service.is_restricted().then(|| stack::stack_of(service))
}

/// Checks that `stack` may place another order for `certificate` at `now`.
pub(super) fn check(
    view: &View,
    account: &AcmeAccount,
    certificate: &Certificate,
    stack: &str,
    now: UnixTime,
) -> Result<(), LimitReached> {
    let mut other_hosts = 0;
    let mut own_orders = 0;
    let mut all_orders = 0;
    for other in view.all::<Certificate>() {
        let mut own_charges = other.charges.iter().filter(|charge| charge.stack == stack);
        if other.id() != certificate.id()
            && own_charges.any(|charge| is_within(charge, HOST_PERIOD, now))
        {
            other_hosts += 1;
        }

        for charge in other.charges.iter().filter(|charge| is_within(charge, ORDER_PERIOD, now)) {
            all_orders += 1;
            own_orders += usize::from(charge.stack == stack);
        }
    }

    let limit = account.effective_hosts_per_stack();
    if other_hosts >= limit {
        Err(LimitReached::Hosts { stack: stack.to_owned(), limit })
    } else if own_orders >= MAX_ORDERS_PER_STACK {
        Err(LimitReached::Orders { stack: stack.to_owned() })
    } else if all_orders >= MAX_ORDERS {
        Err(LimitReached::AllStacks)
    } else {
        Ok(())
    }
}

/// Records an order, and removes the charges that no limit depends on anymore.
pub(super) fn charge(certificate: &mut Certificate, stack: &str, now: UnixTime) {
    // For the limit of hosts, the new charge replaces the earlier ones of its stack.
    certificate.charges.retain(|charge| {
        let period = if charge.stack == stack { ORDER_PERIOD } else { HOST_PERIOD };
        is_within(charge, period, now)
    });
    certificate.charges.push(OrderCharge { stack: stack.to_owned(), placed_at: Some(now.into()) });
}

/// Returns whether `charge` counts at `now`. One from a clock that was far ahead does not.
fn is_within(charge: &OrderCharge, period: Duration, now: UnixTime) -> bool {
    let placed_at = charge.placed_at.map_or(UnixTime::EPOCH, UnixTime::from);
    now < placed_at + period && placed_at < now + period
}
