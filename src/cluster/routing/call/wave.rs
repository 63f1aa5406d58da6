//! Plans the next *wave* of a batch: the commands that start together, and how they keep their
//! order.
//!
//! A *leg* is a series of consecutive commands for one node.
//!
//! | the next commands | the wave |
//! |---|---|
//! | begin with a leg for this node | that leg |
//! | only read | all at once; one that has just changed ends the wave |
//! | have at most two legs for other nodes | the first leg |
//! | any others | reserved at all nodes but the *pivot* |
//!
//! The pivot runs its commands without reservations, while all others hold theirs. It is the
//! primary of the first contended key, so that a hot counter is not held across the network.
//! Otherwise it is the only other node, or this one. A command over several slots is always
//! reserved, so no such command uses the pivot.

use chickadee_base::types::NodeId;

/// What the plan needs to know of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedCommand<'a> {
    /// The primary of each of its slots.
    pub(crate) nodes: &'a [NodeId],
    pub(crate) is_write: bool,
    /// Whether it writes one slot, in which a key was recently taken.
    pub(crate) is_contended: bool,
}

/// The way in which the commands of a wave run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaveKind {
    /// One after the other, at this node.
    Leg(NodeId),
    /// As reads at all their nodes at once.
    Reads,
    /// Under reservations.
    Reserved { pivot: Option<NodeId> },
}

/// The first commands of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wave {
    pub(crate) kind: WaveKind,
    /// Their number, at least one.
    pub(crate) len: usize,
}

impl PlannedCommand<'_> {
    const fn only_node(&self) -> Option<NodeId> {
        if let [node] = self.nodes { Some(*node) } else { None }
    }

    fn is_split_at(&self, node: NodeId) -> bool {
        self.nodes.len() > 1 && self.nodes.contains(&node)
    }
}

/// Plans the wave that begins with the first of `commands`. `is_young` says that a round of reads
/// has just failed there.
pub(crate) fn plan_wave(commands: &[PlannedCommand<'_>], me: NodeId, is_young: bool) -> Wave {
    let len = commands.len();
    let mut legs = commands.chunk_by(|one, next| one.only_node() == next.only_node());
    let first = legs
        .next()
        .and_then(|leg| Some(Wave { kind: WaveKind::Leg(leg[0].only_node()?), len: leg.len() }));
    if let Some(first) = first.filter(|it| it.kind == WaveKind::Leg(me) || it.len == len) {
        return first;
    }
    if !is_young && commands.iter().all(|it| !it.is_write) {
        return Wave { kind: WaveKind::Reads, len };
    }
    if let Some(first) = first
        && commands.iter().all(|it| it.only_node().is_some())
        && legs.filter(|leg| leg[0].only_node() != Some(me)).nth(1).is_none()
    {
        return first;
    }
    let split_at = |node| commands.iter().position(|it| it.is_split_at(node));
    if let Some(hot) = commands.iter().position(|it| it.is_contended)
        && let Some(node) = commands[hot].only_node()
    {
        return match split_at(node) {
            Some(split) if split < hot => {
                Wave { kind: WaveKind::Reserved { pivot: None }, len: hot }
            }
            split => {
                Wave { kind: WaveKind::Reserved { pivot: Some(node) }, len: split.unwrap_or(len) }
            }
        };
    }
    let mut others = commands.iter().flat_map(|it| it.nodes).copied().filter(|it| *it != me);
    let only_other = others.next().filter(|first| others.all(|it| it == *first));
    let pivot = only_other.into_iter().chain([me]).find(|node| split_at(*node).is_none());
    Wave { kind: WaveKind::Reserved { pivot }, len }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(0);

    /// Plans commands such as `w1`, a write at node 1, or `r12`, a read at two nodes. `h` is a
    /// contended write.
    fn plan(text: &str, is_young: bool) -> (WaveKind, usize) {
        let nodes =
            |word: &str| word.bytes().skip(1).map(|it| NodeId((it - b'0').into())).collect();
        let words: Vec<(&str, Vec<NodeId>)> = text.split(' ').map(|it| (it, nodes(it))).collect();
        let commands = words.iter().map(|(word, nodes)| PlannedCommand {
            nodes,
            is_write: !word.starts_with('r'),
            is_contended: word.starts_with('h'),
        });
        let wave = plan_wave(&commands.collect::<Vec<_>>(), ME, is_young);
        (wave.kind, wave.len)
    }

    fn reserved(pivot: Option<u128>) -> WaveKind {
        WaveKind::Reserved { pivot: pivot.map(NodeId) }
    }

    #[test]
    fn short_batches_need_no_reservation() {
        assert_eq!(plan("w0 r0 w1 w2 w3", false), (WaveKind::Leg(ME), 2));
        assert_eq!(plan("w1 w1 r1", false), (WaveKind::Leg(NodeId(1)), 3));
        assert_eq!(plan("w1 w0 w2 w2 w0", false), (WaveKind::Leg(NodeId(1)), 1));
    }

    #[test]
    fn reads_try_one_round_first() {
        assert_eq!(plan("r1 r2 r0 r12", false), (WaveKind::Reads, 4));
        assert_eq!(plan("r11", false), (WaveKind::Reads, 1));
        assert_eq!(plan("r1 r2 r0 r12", true), (reserved(Some(0)), 4));
    }

    #[test]
    fn the_pivot_is_the_contended_node_or_the_only_other_one() {
        assert_eq!(plan("w1 w2 w1", false), (reserved(Some(0)), 3));
        assert_eq!(plan("w1 w0 w1 w0 w1", false), (reserved(Some(1)), 5));
        assert_eq!(plan("w1 h2 h1 w2", false), (reserved(Some(2)), 4));
    }

    #[test]
    fn a_command_over_several_slots_never_uses_the_pivot() {
        assert_eq!(plan("w11", false), (reserved(Some(0)), 1));
        assert_eq!(plan("w01", false), (reserved(None), 1));
        assert_eq!(plan("w1 h2 w12 h2", false), (reserved(Some(2)), 2));
        assert_eq!(plan("w12 w1 h2", false), (reserved(None), 2));
    }
}
