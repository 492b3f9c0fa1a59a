//! Confidence bounds for a rate that remain valid however often they are computed as observations
//! arrive.
//!
//! An ordinary confidence interval is valid for one look at the data. Checked every second, it
//! eventually excludes the true rate. These bounds form a confidence sequence (Robbins, 1970): for
//! the true rate `p`, the likelihood ratio of a Beta(1/2, 1/2) mixture against `p` is a martingale,
//! which ever reaches `1 / risk` with a probability of at most `risk`. That ratio is at least
//! `exp(n * KL(observed, p)) / (2 * sqrt(n))`, so every rate for which this expression reaches
//! `1 / risk` can be excluded.

/// Number of bisection steps. The remaining error is below 1e-12.
const BISECTIONS: u32 = 40;

/// Number of events in a number of trials.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Rate {
    pub events: u64,
    pub trials: u64,
}

impl Rate {
    /// Returns the observed rate, from 0 to 1.
    pub fn observed(self) -> f64 {
        (self.events as f64 / self.trials.max(1) as f64).min(1.0)
    }

    /// Returns a bound that the true rate ever falls below with a probability of at most `risk`.
    pub fn lower_bound(self, risk: f64) -> f64 {
        self.bound_toward(0.0, risk)
    }

    /// Returns a bound that the true rate ever exceeds with a probability of at most `risk`.
    pub fn upper_bound(self, risk: f64) -> f64 {
        self.bound_toward(1.0, risk)
    }

    /// Returns the bound between the observed rate and `limit`, which is 0 or 1.
    fn bound_toward(self, limit: f64, risk: f64) -> f64 {
        if self.trials == 0 {
            return limit;
        }

        let trials = self.trials as f64;
        let observed = self.observed();
        // The expression in the module comment reaches `1 / risk` at this divergence.
        let max_divergence = (2.0 * trials.sqrt() / risk).ln() / trials;

        // Bisect between a rate that is plausible and one that can be excluded.
        let mut inside = observed;
        let mut outside = limit;
        for _ in 0..BISECTIONS {
            let middle = inside.midpoint(outside);
            if divergence(observed, middle) < max_divergence {
                inside = middle;
            } else {
                outside = middle;
            }
        }
        outside
    }
}

/// Returns the Kullback-Leibler divergence between two Bernoulli distributions.
fn divergence(observed: f64, rate: f64) -> f64 {
    let term = |p: f64, q: f64| if p > 0.0 { p * (p / q).ln() } else { 0.0 };
    term(observed, rate) + term(1.0 - observed, 1.0 - rate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_enclose_observed_rate_and_narrow_with_trials() {
        let bounds = |events, trials| {
            let rate = Rate { events, trials };
            (rate.lower_bound(0.05), rate.upper_bound(0.05))
        };
        assert_eq!(bounds(0, 0), (0.0, 1.0));
        assert_eq!((bounds(0, 10).0, bounds(10, 10).1), (0.0, 1.0));
        let (few, many) = (bounds(5, 100), bounds(500, 10_000));
        assert!(few.0 < many.0 && many.0 < 0.05 && 0.05 < many.1 && many.1 < few.1);
        assert!(bounds(0, 650).1 > 0.01 && bounds(0, 700).1 < 0.01);
    }
}
