//! Merges the slow logs of all members for the admin API.

use std::cmp::Reverse;

use chickadee_cluster::{ClientRequest, SlowCommand};
use chickadee_usage::display_name;

use crate::NodeState;
use crate::admin::slow_log::{SlowCommands, SlowEntry};
use crate::admin::status::Stamp;

impl NodeState {
    /// Returns the `count` newest slow commands of the cluster.
    pub(crate) async fn merge_slow_logs(&self, count: u8) -> SlowCommands {
        // The lanes of `control` belong to the control thread, so the calls must run there.
        let remote = self.control.remote_clients();
        let survey = async move { remote.survey(&ClientRequest::SlowLog(count)).await };
        let answers = self.control_thread.run("slow logs", survey).await.unwrap_or_default();
        let logs = answers.into_iter().map(|(node, it)| (node, it.ok().map(|it| it.slow)));
        let own = (self.config.node.name.to_string(), Some(self.server.slow_commands(count)));
        let mut all = SlowCommands::default();
        for (node, log) in logs.chain([own]) {
            if let Some(log) = log {
                all.entries.extend(log.into_iter().map(|command| entry_of(&node, command)));
                all.nodes.push(node);
            } else {
                all.missing_nodes.push(node);
            }
        }
        all.nodes.sort();
        all.entries.sort_by_key(|entry| Reverse(entry.at));
        all.entries.truncate(count.into());
        all
    }
}

fn entry_of(node: &str, command: SlowCommand) -> SlowEntry {
    SlowEntry {
        node: node.to_owned(),
        id: command.id,
        at: Stamp(command.at),
        duration_seconds: command.took.as_secs_f64(),
        command: command.args.iter().map(|arg| display_name(arg)).collect(),
        client: command.client,
        client_name: display_name(&command.client_name),
    }
}
