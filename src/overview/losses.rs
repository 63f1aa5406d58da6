//! Adds up the recent losses that the members report.

use std::collections::BTreeMap;

use crate::overview::scene::Scene;
use crate::types::{FigureId, NodeId, SLOTS, WallMillis};

/// The time of the last loss in a series, and the total of that series.
type Series = Option<(WallMillis, u64)>;

/// A member's counts since its start.
#[derive(Clone, Copy, Debug)]
struct LossCounts {
    lost_slots: u64,
    recovered_slots: u64,
    dropped_writes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Losses {
    last_counts: BTreeMap<NodeId, LossCounts>,
    slots: Series,
    writes: Series,
}

impl Losses {
    /// Returns the slots that started empty because no copy was left.
    pub(super) const fn slots(&self) -> Series {
        self.slots
    }

    /// Returns the provisional writes that were dropped.
    pub(super) const fn writes(&self) -> Series {
        self.writes
    }

    /// Records a scene, and returns the number of newly lost slots. A series ends after
    /// `shown_millis` without a loss.
    pub(super) fn observe(&mut self, scene: &Scene, shown_millis: u64) -> u64 {
        for series in [&mut self.slots, &mut self.writes] {
            series.take_if(|(at, _)| scene.now.saturating_since(*at) >= shown_millis);
        }
        let mut newly_lost = 0;
        for member in &scene.members {
            let Some(figures) = &member.figures else { continue };
            let counts = LossCounts {
                lost_slots: figures.lost,
                recovered_slots: member.figure(FigureId::RECOVERED_SLOTS),
                dropped_writes: member.figure(FigureId::DROPPED_WRITES),
            };
            // A member's first report is the baseline, not a new loss.
            let before = self.last_counts.insert(member.node, counts).unwrap_or(counts);
            let lost = counts.lost_slots.saturating_sub(before.lost_slots);
            let recovered = counts.recovered_slots.saturating_sub(before.recovered_slots);
            newly_lost += lost.saturating_sub(recovered).min(SLOTS.into());
            if let Some((_, slots)) = &mut self.slots {
                *slots = slots.saturating_sub(recovered.saturating_sub(lost));
            }
            extend(
                &mut self.writes,
                scene.now,
                counts.dropped_writes.saturating_sub(before.dropped_writes),
            );
        }
        self.slots.take_if(|(_, slots)| *slots == 0);
        extend(&mut self.slots, scene.now, newly_lost);
        newly_lost
    }
}

fn extend(series: &mut Series, now: WallMillis, amount: u64) {
    if amount > 0 {
        *series = Some((now, series.map_or(0, |(_, total)| total).saturating_add(amount)));
    }
}
