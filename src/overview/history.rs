//! The activity of the last ten minutes, summed from the stats that all nodes send.

use std::collections::{BTreeMap, VecDeque};

use chickadee_base::types::{NodeId, NodeStats, SPAN_SECONDS, Span, StatId, WallMillis};

use super::health_input::HealthInput;

/// The number of spans (five-second intervals) that are kept: ten minutes.
pub const SPANS: u64 = 120;
/// The number of spans in one data point of a single node's history.
const SPANS_OF_POINT: u64 = 3;

/// The activity of the nodes, by span.
#[derive(Debug, Default)]
pub(super) struct History {
    /// Spans of all nodes together, oldest first. Some may be missing.
    spans: VecDeque<Span>,
    /// The data points of each node, oldest first: the point's number, and the commands and proxied
    /// operations that the node served in the point's spans.
    nodes: BTreeMap<NodeId, VecDeque<(u64, u64)>>,
    /// The last span that was added for each node.
    added: BTreeMap<NodeId, u64>,
}

impl History {
    /// Adds the latest span in each member's stats, unless an earlier call has already added it.
    pub(super) fn note(&mut self, input: &HealthInput) {
        let oldest = Span::number_at(input.now).saturating_sub(SPANS);
        // After the clock was set back, the spans of the future would block all new ones.
        if self.added.values().any(|number| *number > oldest + SPANS) {
            *self = Self::default();
        }
        for member in &input.members {
            let Some(stats) = &member.figures else { continue };
            let last = stats.last;
            // Ignore spans that are already added, too old, or not finished yet. A member can
            // report a span that is too old or in the future, because its clock may be wrong until
            // it has compared that clock with those of the other members.
            let is_known = self.added.get(&member.node).is_some_and(|added| *added >= last.number);
            if is_known || last.number < oldest || last.number >= oldest + SPANS {
                continue;
            }
            self.added.insert(member.node, last.number);
            self.add(&last);
            let points = self.nodes.entry(member.node).or_default();
            let number = last.number / SPANS_OF_POINT;
            let work = last.commands.saturating_add(proxied_in_span(stats));
            match points.back_mut().filter(|(known, _)| *known == number) {
                Some((_, commands)) => *commands = commands.saturating_add(work),
                None => points.push_back((number, work)),
            }
        }
        while self.spans.front().is_some_and(|span| span.number < oldest) {
            self.spans.pop_front();
        }
        self.nodes.retain(|_, points| {
            while points.front().is_some_and(|(number, _)| number * SPANS_OF_POINT < oldest) {
                points.pop_front();
            }
            !points.is_empty()
        });
        self.added.retain(|_, number| *number >= oldest);
    }

    fn add(&mut self, span: &Span) {
        match self.spans.binary_search_by_key(&span.number, |known| known.number) {
            Ok(at) => self.spans[at].add(span),
            Err(at) => self.spans.insert(at, *span),
        }
    }

    /// Returns the finished spans, oldest first, with `None` where no node reported. The most
    /// recently finished span is omitted, because some nodes have not reported it yet.
    pub(super) fn of_all(&self, now: WallMillis) -> Vec<Option<Span>> {
        let end = Span::number_at(now).saturating_sub(1);
        let find = |number| {
            let at = self.spans.binary_search_by_key(&number, |span| span.number).ok()?;
            self.spans.get(at).copied()
        };
        (end.saturating_sub(SPANS)..end).map(find).collect()
    }

    /// Returns one node's commands per second for each of its finished data points.
    #[expect(clippy::cast_precision_loss, reason = "a rate for people")]
    pub(super) fn of_node(&self, node: NodeId, now: WallMillis) -> Vec<f64> {
        let present = Span::number_at(now) / SPANS_OF_POINT;
        let points = self.nodes.get(&node).into_iter().flatten();
        let over = points.filter(|(number, _)| *number < present);
        over.map(|(_, commands)| *commands as f64 / (SPANS_OF_POINT * SPAN_SECONDS) as f64)
            .collect()
    }

    /// Returns the number of commands that failed in the last ten minutes, client errors excluded.
    pub(super) fn failures(&self) -> u64 {
        self.spans.iter().map(|span| span.failures).sum()
    }
}

/// Estimates the number of operations that a node executed for other nodes in one span, from the
/// recent rate in its stats.
pub(super) fn proxied_in_span(stats: &NodeStats) -> u64 {
    stats.get(StatId::PROXIED_RATE).unwrap_or(0).saturating_mul(SPAN_SECONDS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{MINUTE, NOW, health_input};

    #[test]
    fn spans_of_all_nodes_are_added_once_each() {
        let mut history = History::default();
        let mut input = health_input(3);
        let number = Span::number_at(NOW) - 2;
        let report = |input: &mut HealthInput, number| {
            for (member, commands) in input.members.iter_mut().zip([5, 10, 20]) {
                let last = Span { number, commands, p99_micros: commands, ..Span::default() };
                member.figures.as_mut().unwrap().last = last;
            }
        };
        report(&mut input, number);
        history.note(&input);
        history.note(&input);
        let all = history.of_all(NOW);
        assert_eq!(all.len() as u64, SPANS);
        let last = all.last().unwrap().unwrap();
        assert_eq!((last.number, last.commands, last.p99_micros), (number, 35, 20));
        assert!(all.iter().rev().skip(1).all(Option::is_none));
        // Reports from a clock that is off by an hour are ignored.
        report(&mut input, number + 720);
        history.note(&input);
        assert_eq!(history.of_all(NOW), all);
        // The history starts again if the cluster's clock is set back.
        input.now = WallMillis(NOW.0 - 60 * MINUTE);
        report(&mut input, number - 720);
        history.note(&input);
        assert_eq!(history.of_all(input.now).last().unwrap().unwrap().commands, 35);
        input.now = WallMillis(NOW.0 + 11 * MINUTE);
        history.note(&input);
        assert!(history.spans.is_empty() && history.nodes.is_empty());
    }
}
