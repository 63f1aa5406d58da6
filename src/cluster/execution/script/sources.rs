//! Shares the source code of scripts among all nodes, and implements the subcommands of `SCRIPT`.
//! In this file, a *source* or *text* is the source code of one script.
//!
//! The node that loads a script sends it to all members. A node that missed it asks the others when
//! a client calls the script by its hash.

use std::sync::Arc;

use bytes::Bytes;
use chickadee_base::resp::{Encoder, Proto, errors};
use chickadee_command::Id;
use chickadee_peer::wire::message::{Request, Response};
use chickadee_peer::wire::raw::Raw;
use chickadee_script::{self as script, Sha};
use futures_util::future::{OptionFuture, join_all};
use futures_util::{StreamExt, stream};

use super::ScriptCatalog;
use crate::execution::program::scripts::NODE_STOPPING;
use crate::limits::REPORT_TIMEOUT;
use crate::routing::call::plan::Port;
use crate::routing::call::{CommandCall, StartResult, error_reply};

/// The number of hashes that one `SCRIPT EXISTS` looks up at a time. Each lookup may call every
/// peer, and must leave capacity in the lanes for other clients.
const LOOKUPS_IN_FLIGHT: usize = 64;

const LOADED_FULL: &str =
    "OOM the loaded scripts would exceed 16 MiB: use EVAL, or remove them with SCRIPT FLUSH";

impl ScriptCatalog {
    /// Starts a subcommand of `SCRIPT`, or `FUNCTION KILL`.
    pub(crate) fn start_script_subcommand(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        out: &mut Vec<u8>,
    ) -> StartResult {
        let catalog = Arc::clone(self);
        let proto = call.proto;
        match (call.spec.id, call.args) {
            (Id::ScriptLoad, [_, _, text]) => {
                let text = Bytes::copy_from_slice(text);
                StartResult::Waiting(Box::pin(async move { catalog.load_text(text, proto).await }))
            }
            (Id::ScriptExists, [_, _, hashes @ ..]) => {
                let hashes: Vec<Option<Sha>> = hashes.iter().map(|hash| Sha::parse(hash)).collect();
                StartResult::Waiting(Box::pin(async move {
                    let found = stream::iter(hashes).map(async |sha| match sha {
                        Some(sha) => catalog.find_text(sha).await.is_some(),
                        None => false,
                    });
                    let found: Vec<bool> = found.buffered(LOOKUPS_IN_FLIGHT).collect().await;
                    let mut out = Vec::new();
                    let mut reply = Encoder::new(&mut out, proto);
                    reply.array(found.len());
                    for is_there in found {
                        reply.integer(i64::from(is_there));
                    }
                    out.into()
                }))
            }
            (Id::ScriptFlush, [_, _, mode @ ..]) => {
                let is_mode = |mode: &&[u8]| {
                    mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async")
                };
                if mode.len() > 1 || !mode.iter().all(is_mode) {
                    return call.refuse("ERR SCRIPT FLUSH only support SYNC|ASYNC option", out);
                }
                self.programs.scripts.texts.remove_all();
                let answers = self.ask_members(&Request::FlushScripts);
                StartResult::Waiting(Box::pin(async move {
                    answers.await;
                    Bytes::from_static(b"+OK\r\n")
                }))
            }
            _ => {
                let stopped = self.programs.scripts.kill();
                let answers =
                    (call.port == Port::Client).then(|| self.ask_members(&Request::KillScripts));
                StartResult::Waiting(Box::pin(async move {
                    let others = OptionFuture::from(answers).await.unwrap_or_default();
                    let stopped = stopped || others.contains(&Response::Present(true).encode());
                    if stopped {
                        Bytes::from_static(b"+OK\r\n")
                    } else {
                        error_reply(proto, errors::NOTBUSY)
                    }
                }))
            }
        }
    }

    /// Checks that a source compiles, stores it here, and sends it to all live members.
    async fn load_text(&self, text: Bytes, proto: Proto) -> Bytes {
        let checked = if text.len() > script::SHORT_MAX {
            let text = text.clone();
            let check = async move { script::check(&text) };
            self.programs.scripts.thread.run("script check", check).await
        } else {
            Some(script::check(&text))
        };
        match checked {
            Some(Ok(())) => {}
            Some(Err(error)) => return error_reply(proto, &error),
            None => return error_reply(proto, &errors::try_again(NODE_STOPPING)),
        }
        let Some(sha) = self.programs.scripts.pin_text(&text) else {
            return error_reply(proto, LOADED_FULL);
        };
        self.ask_members(&Request::KeepScript { text: Raw(&text) }).await;
        let mut out = Vec::new();
        Encoder::new(&mut out, proto).bulk(sha.to_string());
        out.into()
    }

    /// Returns a script's source from this node or any other, and caches it locally.
    pub(super) async fn find_text(&self, sha: Sha) -> Option<Bytes> {
        if let Some(text) = self.programs.scripts.known_text(sha) {
            return Some(text);
        }
        let asked = Request::FindScript { sha: sha.bytes() };
        let answers = self.ask_members(&asked).await;
        let texts = answers.iter().filter_map(|answer| match Response::decode(answer) {
            // Verify the hash instead of trusting the peer.
            Some(Response::Script(Some(Raw(text)))) if Sha::of(text) == sha => Some(text),
            _ => None,
        });
        let text = texts.map(Bytes::copy_from_slice).next()?;
        self.programs.scripts.keep_text(&text);
        Some(text)
    }

    /// Sends a request to all other members that are not gone. The future returns the answers that
    /// arrived in time.
    pub(super) fn ask_members(
        &self,
        request: &Request<'_>,
    ) -> impl Future<Output = Vec<Bytes>> + Send + use<> {
        let calls =
            self.calls.call_each(self.context.view().peers(), &request.encode(), REPORT_TIMEOUT);
        // Failed calls are not retried, whatever the request. If a node misses a `KeepScript`, it
        // fetches the source when a client needs it.
        let answers = join_all(calls.into_iter().map(|(_, call)| call));
        async move { answers.await.into_iter().flatten().collect() }
    }

    /// Answers a peer's request about scripts.
    pub(crate) fn serve_scripts(&self, request: &Request<'_>) -> Bytes {
        let answer = match request {
            Request::KeepScript { text } => {
                Response::Present(self.programs.scripts.pin_text(text.0).is_some())
            }
            Request::FindScript { sha } => {
                let text = self.programs.scripts.known_text(Sha::from_bytes(*sha));
                return Response::Script(text.as_deref().map(Raw)).encode();
            }
            Request::FlushScripts => {
                self.programs.scripts.texts.remove_all();
                Response::Present(true)
            }
            Request::RunningFunction { resp3 } => {
                let proto = if *resp3 { Proto::Resp3 } else { Proto::Resp2 };
                match self.programs.scripts.describe_function(proto, self.context.clock.now()) {
                    Some(description) => return Response::Reply(Raw(&description)).encode(),
                    None => Response::Present(false),
                }
            }
            Request::KillScripts => Response::Present(self.programs.scripts.kill()),
            _ => Response::Unsupported,
        };
        answer.encode()
    }
}
