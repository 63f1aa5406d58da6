//! Compares the CPU time of commands between Chickadee and its *peers*, which here means the Redis
//! and Valkey servers.
//!
//! A *round* measures each server once. Ratios compare measurements of the same round, so the
//! machine and its other load matter little.

use super::chart::Panel;
use super::deployment::Deployment;
use super::load::{GET, Load};
use super::options::Options;
use super::table::Table;
use super::{WARM_UP, alternate, median};
use crate::support::now;

/// A table with Chickadee's CPU time per command, and its ratio to that of each peer.
pub(crate) struct Comparison<'a> {
    /// Chickadee, then the peers.
    sides: &'a [Deployment],
    options: &'a Options,
    table: Table,
}

impl<'a> Comparison<'a> {
    /// Prints the head of the table.
    pub(crate) fn begin(title: &str, sides: &'a [Deployment], options: &'a Options) -> Self {
        let mut columns = vec![title.to_owned(), "pipeline".to_owned(), "µs".to_owned()];
        columns.extend(sides[1..].iter().map(|peer| format!("of {}", peer.name)));
        Self { sides, options, table: Table::begin(&columns) }
    }

    /// Measures a command on all sides, prints its row, and returns the median of each side.
    pub(crate) fn measure(&self, template: &str, load: Load) -> Panel {
        self.measure_with(template, load, |side, load| load.cost(&self.sides[side], template))
    }

    /// Like [`Self::measure`]. `cost` runs the load on the side with the given index.
    pub(crate) fn measure_with(
        &self,
        template: &str,
        load: Load,
        cost: impl Fn(usize, Load) -> f64,
    ) -> Panel {
        let load = load.sized_for(self.options);
        let sides: Vec<usize> = (0..self.sides.len()).collect();
        let costs = alternate(&sides, self.options.rounds(), |side| {
            let began = now();
            while template == GET && now() - began < WARM_UP {
                cost(*side, Load { commands: load.commands / 20, ..load });
            }
            cost(*side, load)
        });
        let command = template.split(' ').next().unwrap_or_default();
        let own = &costs[0];
        let mut cells = vec![
            format!("`{command}`"),
            load.pipeline.to_string(),
            format!("{:.2}", median(own.iter().copied())),
        ];
        cells.extend(costs[1..].iter().map(|peer| ratio(own, peer)));
        self.table.row(&cells);
        Panel {
            title: format!("{command}, pipeline of {}", load.pipeline),
            values: costs.into_iter().map(median).collect(),
        }
    }
}

/// Formats the median ratio of the rounds, with half of its range.
pub(crate) fn ratio(measured: &[f64], baseline: &[f64]) -> String {
    let ratios = measured.iter().zip(baseline).map(|(measured, baseline)| measured / baseline);
    let lowest = ratios.clone().fold(f64::INFINITY, f64::min);
    let highest = ratios.clone().fold(0.0, f64::max);
    format!("{:.2} ± {:.2}", median(ratios), (highest - lowest) / 2.0)
}
