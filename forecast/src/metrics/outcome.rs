//! Turns the estimate of a setup into the ends of its saving and of weir's cores, and into a verdict.
//!
//! An apiserver usually takes more CPU time than the weights explain. The metrics cannot tell why, so the two ends
//! stand for the two causes:
//!
//! | Cause | The saving | weir's cores |
//! |---|---|---|
//! | The machine is slower than that of the weights. | keeps its share | grow in proportion |
//! | No metric counts some work, such as admission. | has none of that work | stay |
//!
//! Besides, the high end of the saving has all reads that mirrors could serve, and nothing that weir adds. The low end
//! lacks the uncertain reads, and pays for all that weir adds. Neither end has a margin, and only the high end has
//! held as a bound in the validation. So the text calls the low end an estimate.

use serde::Serialize;

use super::estimate::Effect;

/// A saving below this share, or below [`LEAST_CORES`], is not worth moving the load to another component. These two are
/// advice, and enter no figure.
const LEAST_SHARE: f64 = 0.2;
const LEAST_CORES: f64 = 0.1;

/// The apiservers' CPU time over the interval. All three are microseconds.
#[derive(Clone, Copy)]
pub(super) struct Load {
    /// The time that the weights give for all counted work.
    pub(super) weighted: f64,
    pub(super) used: f64,
    /// The length of the interval.
    pub(super) elapsed: f64,
}

impl Load {
    pub(super) fn scale(self) -> f64 {
        self.used / self.weighted
    }

    pub(super) fn cores(self) -> f64 {
        self.used / self.elapsed
    }
}

/// The forecast for one setup.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Outcome {
    pub(super) saving: Range,
    pub(super) weir_cores: f64,
    pub(super) weir_cores_high: f64,
    pub(super) verdict: Verdict,
    /// Whether the apiservers and weir would together use more CPU time, even if weir serves all uncertain reads.
    pub(super) costs_more: bool,
}

/// Fractions of the apiserver's CPU time.
#[derive(Debug, Serialize)]
pub(super) struct Range {
    /// Negative if the apiserver may use more CPU time with weir.
    pub(super) low: f64,
    pub(super) high: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Verdict {
    /// weir saves more CPU time than it uses, even at the low end of the saving and the high end of its cores.
    Pays,
    /// weir relieves the apiserver, but may use as much CPU time itself.
    MovesLoad,
    DoesNotPay,
    /// Much of the CPU time goes to reads that weir serves to some clients only.
    CannotTell,
}

impl Outcome {
    pub(super) fn new(effect: &Effect, load: Load) -> Self {
        let share = effect.saved() / load.weighted;
        let low = share.min(share / load.scale().max(1.0));
        let weir_cores = effect.weir / load.elapsed;
        let weir_cores_high = weir_cores * load.scale().max(1.0);
        let verdict = if low * load.cores() > weir_cores_high {
            Verdict::Pays
        } else if effect.uncertain / load.weighted >= LEAST_SHARE {
            Verdict::CannotTell
        } else if share < LEAST_SHARE || share * load.cores() < LEAST_CORES {
            Verdict::DoesNotPay
        } else {
            Verdict::MovesLoad
        };
        Self {
            saving: Range { low: thousandths(low), high: thousandths(effect.movable / load.weighted) },
            weir_cores: thousandths(weir_cores * load.scale().min(1.0)),
            weir_cores_high: thousandths(weir_cores_high),
            verdict,
            costs_more: effect.saved_at_best() < effect.weir,
        }
    }
}

/// Rounds a figure. Adding zero turns -0 into 0.
pub(super) fn thousandths(value: f64) -> f64 {
    (value * 1_000.0).round() / 1_000.0 + 0.0
}
