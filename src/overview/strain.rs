//! Verdicts on a cluster that serves all keys, but slowly: a broken link, or an overloaded node.

use crate::types::FigureId;

use super::Level;
use super::scene::{Member, Scene};
use super::verdict::Verdict;
use super::words::names;

fn reporting(scene: &Scene, figure: FigureId) -> impl Iterator<Item = &Member> {
    scene.members.iter().filter(move |member| member.is_well() && member.figure(figure) > 0)
}

pub(super) fn has_broken_links(scene: &Scene) -> Option<Verdict> {
    let mut links: Vec<String> = reporting(scene, FigureId::RELAYED_PEER)
        .filter_map(|member| {
            let tag = member.figure(FigureId::RELAYED_PEER) - 1;
            let peer = scene.members.iter().find(|it| u64::from(it.node.tag()) == tag)?;
            let mut ends = [member.name.as_str(), peer.name.as_str()];
            ends.sort_unstable();
            Some(format!("between {}", ends.join(" and ")))
        })
        .collect();
    links.sort_unstable();
    links.dedup();
    (!links.is_empty()).then(|| Verdict {
        level: Level::Care,
        said: format!("The link is broken {}.", names(links.iter().map(String::as_str))),
        cost: "Another node relays the traffic, so commands take longer.".to_owned(),
        advice: "Check routes and firewalls for the peer port (UDP), in both directions."
            .to_owned(),
    })
}

pub(super) fn is_overloaded(scene: &Scene) -> Option<Verdict> {
    let nodes: Vec<&str> =
        reporting(scene, FigureId::OVERLOADED).map(|it| it.name.as_str()).collect();
    let verb = if nodes.len() == 1 { "is" } else { "are" };
    (!nodes.is_empty()).then(|| Verdict {
        level: Level::Busy,
        said: format!("{} {verb} overloaded.", names(nodes.iter().copied())),
        cost: "Commands wait for a shard thread.".to_owned(),
        advice: "`SLOWLOG GET` there names long commands, and `chickadee hotkeys` busy keys. \
                 Otherwise add nodes or processor cores."
            .to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overview::tests::scene;

    #[test]
    fn an_overloaded_node_is_named() {
        let mut scene = scene(3);
        assert_eq!(is_overloaded(&scene), None);
        scene.members[1].figures.as_mut().unwrap().set(FigureId::OVERLOADED, 1);
        assert_eq!(is_overloaded(&scene).unwrap().said, "node2 is overloaded.");
    }

    #[test]
    fn a_link_that_both_ends_report_is_named_once() {
        let mut scene = scene(3);
        assert_eq!(has_broken_links(&scene), None);
        for (from, to) in [(0, 2), (2, 0)] {
            let peer = u64::from(scene.members[to].node.tag()) + 1;
            scene.members[from].figures.as_mut().unwrap().set(FigureId::RELAYED_PEER, peer);
        }
        let said = has_broken_links(&scene).unwrap().said;
        assert_eq!(said, "The link is broken between node1 and node3.");
    }
}
