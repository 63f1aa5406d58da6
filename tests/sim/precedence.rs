//! Checks that the commands of several clients fit one order, as on a single server.
//!
//! Each key has a number that only grows, so the replies tell in which order its writes and reads
//! happened. Those orders, each connection's order and real time must together have no cycle.

use std::collections::BTreeMap;

/// A command's use of one key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyUse {
    pub(crate) key: usize,
    /// The number that it has read or written.
    pub(crate) number: i64,
    pub(crate) is_write: bool,
}

/// A command that must appear to take effect at one instant.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) description: String,
    pub(crate) uses: Vec<KeyUse>,
    /// The moments at which it was sent and answered. No two events share one.
    pub(crate) sent: u64,
    pub(crate) answered: u64,
    /// Whether it must take effect after the step before it.
    pub(crate) follows: bool,
}

/// The nodes that must precede each node. The first nodes are the steps.
struct Graph(Vec<Vec<usize>>);

impl Graph {
    fn add_node(&mut self, earlier: Vec<usize>) -> usize {
        self.0.push(earlier);
        self.0.len() - 1
    }

    fn add_real_time(&mut self, steps: &[Step]) {
        let mut answered = BTreeMap::<u64, Vec<usize>>::new();
        for (index, step) in steps.iter().enumerate() {
            answered.entry(step.answered).or_default().push(index);
        }
        let mut moments = BTreeMap::new();
        for (moment, mut earlier) in answered {
            earlier.extend(moments.last_key_value().map(|(_, last)| *last));
            moments.insert(moment, self.add_node(earlier));
        }
        for (index, step) in steps.iter().enumerate() {
            self.0[index].extend(moments.range(..step.sent).next_back().map(|(_, node)| *node));
            self.0[index].extend(step.follows.then(|| index - 1));
        }
    }

    /// Puts the write of each number before its reads, and those before the next number.
    fn add_key_orders(&mut self, steps: &[Step]) {
        let mut groups = BTreeMap::<(usize, i64, bool), Vec<usize>>::new();
        for (index, step) in steps.iter().enumerate() {
            for it in &step.uses {
                groups.entry((it.key, it.number, !it.is_write)).or_default().push(index);
            }
        }
        let mut last = None;
        for ((key, ..), members) in groups {
            if let Some((_, end)) = last.filter(|(last_key, _)| *last_key == key) {
                for member in &members {
                    self.0[*member].push(end);
                }
            }
            last = Some((key, self.add_node(members)));
        }
    }

    /// Returns the nodes of a cycle, if there is one.
    fn cycle(&self) -> Option<Vec<usize>> {
        let mut is_done = vec![false; self.0.len()];
        let mut is_open = is_done.clone();
        for start in 0..self.0.len() {
            let mut path = vec![(start, 0)];
            while let Some((node, next)) = path.last_mut() {
                is_open[*node] = !is_done[*node];
                let Some(&earlier) = self.0[*node].get(*next).filter(|_| !is_done[*node]) else {
                    (is_done[*node], is_open[*node]) = (true, false);
                    path.pop();
                    continue;
                };
                *next += 1;
                if is_open[earlier] {
                    let nodes = path.iter().map(|(node, _)| *node);
                    return Some(nodes.skip_while(|node| *node != earlier).collect());
                }
                path.push((earlier, 0));
            }
        }
        None
    }
}

/// Returns steps of which each must precede the next, and the last the first.
pub(crate) fn contradiction(steps: &[Step]) -> Option<Vec<&Step>> {
    let mut graph = Graph(vec![Vec::new(); steps.len()]);
    graph.add_real_time(steps);
    graph.add_key_orders(steps);
    Some(graph.cycle()?.iter().rev().filter_map(|node| steps.get(*node)).collect())
}

#[test]
fn a_flag_that_is_seen_before_its_data_is_a_contradiction() {
    let step = |key, number, is_write, (sent, answered), follows| Step {
        description: String::new(),
        uses: vec![KeyUse { key, number, is_write }],
        sent,
        answered,
        follows,
    };
    let history = |data, is_ordered| {
        [
            step(0, 1, true, (0, 9), false),
            step(1, 1, true, (0, 9), is_ordered),
            step(1, 1, false, (1, 2), false),
            step(0, data, false, (3, 4), false),
        ]
    };
    assert_eq!(contradiction(&history(0, true)).map(|cycle| cycle.len()), Some(4));
    assert!(contradiction(&history(1, true)).is_none());
    assert!(contradiction(&history(0, false)).is_none());
}
