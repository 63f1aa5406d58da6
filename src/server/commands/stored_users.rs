//! `ACL SETUSER` and `ACL DELUSER`. They cover the whole cluster, on every port.

use std::collections::BTreeSet;

use bytes::Bytes;
use chickadee_base::audit;
use chickadee_base::log;
use chickadee_base::resp::errors;
use chickadee_cluster::{UserChange, UserConfirmation, UserExchange, UserSurvey};
use chickadee_command::{CommandSpec, Id};
use chickadee_system::runtime::tasks::{self, BoxFuture};
use tokio::sync::oneshot;

use crate::auth::acl::{RuleEdit, storable_name};
use crate::commands::all_nodes::{describe, error_reply};
use crate::commands::context::{CommandContext, ErrorReply};
use crate::limits::{DELETED_NAMES_MAX, USER_NAME_MAX};

/// A command whose arguments have been checked.
struct UserCommand {
    exchange: UserExchange,
    names: BTreeSet<String>,
    /// The rules of `SETUSER`; `None` for `DELUSER`.
    edit: Option<RuleEdit>,
    /// The reply to a `DELUSER` of a stored user whose name the ACL file defines too.
    file_error: Option<String>,
    /// The user that has sent the command.
    sender: String,
}

/// Starts a command, and returns the future of its encoded reply.
pub(super) fn start_user_command(
    spec: &CommandSpec,
    args: &[&[u8]],
    context: &CommandContext<'_>,
) -> Result<BoxFuture<'static, Bytes>, ErrorReply> {
    let command = UserCommand::checked(spec, args, context)
        .map_err(|text| ErrorReply::Text(text.into_bytes()))?;
    let (sender, reply) = oneshot::channel();
    // The command must complete even if its client hangs up.
    tasks::spawn("change of users", async move {
        let _client_may_be_gone = sender.send(command.run().await.unwrap_or_else(error_reply));
    });
    Ok(Box::pin(async move {
        reply.await.unwrap_or_else(|_| error_reply(errors::outcome_unknown("the node is stopping")))
    }))
}

fn invalid_rules(why: &str) -> String {
    format!("ERR Error in ACL SETUSER modifier: {why}")
}

impl UserCommand {
    fn checked(
        spec: &CommandSpec,
        args: &[&[u8]],
        context: &CommandContext<'_>,
    ) -> Result<Self, String> {
        // A node that has abandoned its cluster has no level until it enters another one.
        if context.backend.level() == 0 {
            return Err(errors::LOADING.to_owned());
        }
        let exchange = context.backend.user_exchange().ok_or("ERR this server stores no users")?;
        let (names, edit) = match args.get(2..).unwrap_or_default() {
            [name, rules @ ..] if spec.id == Id::AclSetUser => {
                if storable_name(name).is_none() {
                    return Err(format!(
                        "ERR Usernames can't contain spaces or control characters, or begin with \
                         >, and have 1 to {USER_NAME_MAX} bytes of UTF-8"
                    ));
                }
                let edit = RuleEdit::from_args(rules).map_err(|why| invalid_rules(&why))?;
                (std::slice::from_ref(name), Some(edit))
            }
            names if names.len() > DELETED_NAMES_MAX => {
                return Err(format!("ERR ACL DELUSER takes at most {DELETED_NAMES_MAX} names"));
            }
            names => (names, None),
        };
        let live = context.server.live();
        let mut file_error = None;
        let texts = names.iter().filter_map(|name| str::from_utf8(name).ok());
        for name in texts.filter(|name| live.users.is_configured(name)) {
            let file = live.config.acl_file.as_ref();
            let file = file.map_or_else(
                || "or client.password_file".to_owned(),
                |path| format!("({})", path.display()),
            );
            let error = format!(
                "ERR The '{name}' user cannot be removed or changed by command: edit \
                 client.acl_file {file}, and reload"
            );
            if edit.is_some() || !live.users.is_stored(name) {
                return Err(error);
            }
            // Otherwise the hidden user would appear as soon as the file drops the name.
            file_error = Some(format!("{error}; only the stored users were deleted"));
        }
        let names =
            names.iter().filter_map(|name| storable_name(name)).map(str::to_owned).collect();
        let sender = context.session.user.name().to_owned();
        Ok(Self { exchange, names, edit, file_error, sender })
    }

    /// Returns the reply. The error is the text of a refusal that has changed nothing.
    async fn run(self) -> Result<Bytes, String> {
        let survey = self.exchange.survey_users(&self.names).await?;
        let (change, deleted) = self.apply_here(&survey)?;
        Ok(self.apply_everywhere(survey, change, deleted).await)
    }

    /// Makes the change at this node. For `DELUSER`, also counts the users that existed.
    fn apply_here(&self, survey: &UserSurvey) -> Result<(UserChange, Option<usize>), String> {
        let by = &self.sender;
        if let (Some(edit), Some(user)) = (&self.edit, self.names.first()) {
            let edit = |rules: &str| edit.added_to(rules).map_err(|why| invalid_rules(&why));
            let change = self.exchange.define_user(survey, user, edit)?;
            log::info!(target: audit::TARGET, user, by, "user set");
            return Ok((change, None));
        }
        let (change, existed) = self.exchange.delete_users(survey, &self.names);
        for user in &existed {
            log::info!(target: audit::TARGET, user, by, "user deleted");
        }
        Ok((change, Some(existed.len())))
    }

    /// Sends the change to the other nodes, and returns the reply.
    async fn apply_everywhere(
        self,
        survey: UserSurvey,
        change: UserChange,
        deleted: Option<usize>,
    ) -> Bytes {
        let UserConfirmation { missed, doubt } = self.exchange.spread_change(survey, change).await;
        if !missed.is_empty() {
            let nodes = describe(missed);
            if let Some(count) = deleted {
                return error_reply(format!(
                    "ERR deleted {count}, but users may remain on {nodes}"
                ));
            }
            log::warn!(nodes, "change of a user not confirmed by all members; will retry");
        }
        match (self.file_error, deleted) {
            _ if let Some(doubt) = doubt => error_reply(errors::outcome_unknown(doubt)),
            (Some(error), _) => error_reply(error),
            (None, Some(count)) => format!(":{count}\r\n").into(),
            (None, None) => Bytes::from_static(b"+OK\r\n"),
        }
    }
}
