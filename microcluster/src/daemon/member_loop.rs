//! The loop that owns the member, and makes every transition of the lifecycle except the last one.
//!
//! Each turn publishes its state first. At rest, the loop then waits for an order. During a change it rejects orders,
//! and continues with the turn that the change returns. A change that fails fatally or panics stops the daemon, whose
//! next start recovers as from a crash.

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tracing::{Instrument, Span};

use super::CoreShared;
use super::turn::{Change, Halt, Outcome, Turn};
use crate::error::{Chain, Fatal};
use crate::state::{Command, InitError, Order, OrderResult, Reaction, Responder};

/// The loop's ends of its channels.
pub(super) struct Inbox {
    pub commands: mpsc::Receiver<Command>,
    /// Tells the daemon to exit.
    pub failure: oneshot::Sender<Fatal>,
}

/// The next turn, and the caller who waits for it.
struct Next {
    outcome: Outcome,
    responder: Option<Responder>,
    span: Span,
}

impl CoreShared {
    /// Starts the loop. Returns what the caller of an order for this turn would get.
    pub(super) async fn begin_loop(self: &Arc<Self>, first: Turn, inbox: Inbox) -> OrderResult {
        let (shared, (responder, result)) = (self.clone(), oneshot::channel());
        let first = Next { outcome: Outcome::done(first), responder: Some(responder), span: Span::current() };
        self.spawn_critical("lifecycle", async move {
            let Inbox { commands, failure } = inbox;
            if let Err(Halt::Fatal(fatal)) = shared.run_turns(first, commands).await {
                tracing::error!(error = %Chain(&fatal), "stopping the daemon because of a fatal error");
                failure.send(fatal).ok();
            }
        });
        result.await.unwrap_or(Err(InitError::Interrupted))
    }

    async fn run_turns(
        self: &Arc<Self>,
        mut next: Next,
        mut commands: mpsc::Receiver<Command>,
    ) -> Result<Infallible, Halt> {
        loop {
            let Next { outcome: Outcome { next: turn, result }, mut responder, span } = next;
            self.state.advance(turn.lifecycle())?;
            match turn {
                Turn::Wait => {
                    tracing::info!("waiting to be initialised; bootstrap or join a cluster with `microctl init`")
                }
                Turn::Serve(node) => self.become_member(&node).await,
                Turn::StayBehind => self.wait_for_new_version().await,
                Turn::Change(change) => {
                    if !change.is_awaited() {
                        respond(responder.take(), result);
                    }
                    let outcome = self.await_change(change, span, &mut commands).await?;
                    next = Next { outcome, responder, span: Span::none() };
                    continue;
                }
            }
            respond(responder, result);
            next = self.next_order(&mut commands).await?;
        }
    }

    /// Runs a change in a task of its own. If the daemon stops, the change has a moment to finish.
    async fn await_change(
        self: &Arc<Self>,
        change: Change,
        span: Span,
        commands: &mut mpsc::Receiver<Command>,
    ) -> Result<Outcome, Halt> {
        let (shared, name, (done, ended)) = (self.clone(), change.name(), oneshot::channel());
        self.spawn_critical(name, async move { drop(done.send(shared.run_change(change).await)) }.instrument(span));
        let ended = tokio::select! {
            // Orders first, so that none from the former node reaches its successor.
            biased;
            Err(Halt::Fatal(fatal)) = self.next_order(commands) => return Err(Halt::Fatal(fatal)),
            // After a panic, the supervisor stops the daemon.
            ended = ended => ended.unwrap_or(Err(Halt::Stopping)),
        };
        match ended? {
            Outcome { result: Err(InitError::Lost(lost)), .. } => Err(lost.into()),
            outcome => Ok(outcome),
        }
    }

    /// Not an `async fn`, which would keep the space for all these large futures on the stack.
    fn run_change(self: &Arc<Self>, change: Change) -> BoxFuture<'_, Result<Outcome, Halt>> {
        match change {
            Change::Initialise(request, restore) => Box::pin(self.initialise(*request, restore)),
            Change::Join(record) => Box::pin(self.resume_join(*record)),
            Change::Move(node, to, tcp) => Box::pin(self.readdress(node, to, tcp)),
            Change::Recover(node, lost) => Box::pin(self.continue_alone(node, lost)),
            Change::Rebuild(corrupt, reason) => Box::pin(self.rebuild(*corrupt, reason)),
            Change::Reset { force } => Box::pin(self.reset(force)),
            Change::Leave => Box::pin(self.leave()),
        }
    }

    /// Responds to orders until one of them needs another turn.
    async fn next_order(&self, commands: &mut mpsc::Receiver<Command>) -> Result<Next, Halt> {
        while let Some(Some(command)) = self.state.stopping().run_until_cancelled(commands.recv()).await {
            let Command { order, span, responder } = command;
            let turn = match order.reaction(self.state.lifecycle()) {
                Reaction::Accept(order) => self.turn_for(order).instrument(span.clone()).await,
                Reaction::Reject(reason) => Err(reason.into()),
                Reaction::Exit(fatal) => return Err(Halt::Fatal(fatal)),
            };
            let result = match turn {
                Ok(Some(turn)) => return Ok(Next { outcome: Outcome::done(turn), responder, span }),
                Ok(None) => Ok(Vec::new()),
                Err(error) => Err(error),
            };
            if let Some(responder) = responder {
                responder.send(result).ok();
            }
        }
        // The waiting orders and all later ones fail.
        commands.close();
        while commands.try_recv().is_ok() {}
        Err(Halt::Stopping)
    }

    /// The turn that carries out an accepted order. `None` if the daemon stays as it is.
    async fn turn_for(&self, order: Order) -> Result<Option<Turn>, InitError> {
        let change = match order {
            Order::Initialise(request, restore) => Some(Change::Initialise(request, restore)),
            // The loop does this itself, so that no bootstrap or join starts with the old addresses.
            Order::SetServers(servers) => return self.servers.set_pre_init(servers).await.map(|()| None),
            Order::Reset { force } => {
                tracing::warn!("this member was removed from its cluster and is resetting");
                Some(Change::Reset { force })
            }
            Order::Leave(id) => (self.state.member()?.id == id).then_some(Change::Leave),
            Order::Move(to) => self.prepare_move(to).await?,
            Order::ContinueWithout(lost) => Some(Change::Recover(self.state.member()?, lost)),
            Order::Rebuild(reason) => self.prepare_rebuild(reason)?,
            Order::StayBehind(too_old) => return Ok(Some(self.stay_behind(&*self.state.member()?, &too_old))),
            // No state accepts these.
            Order::DatabaseStopped(_) | Order::Fail(_) => None,
        };
        Ok(change.map(Turn::Change))
    }
}

/// Logs a failure for which no caller waits.
fn respond(responder: Option<Responder>, result: OrderResult) {
    let unheard = match responder {
        Some(responder) => responder.send(result).err(),
        None => Some(result),
    };
    if let Some(Err(error)) = unheard {
        tracing::error!(error = %Chain(&error), "a bootstrap, join or move has failed");
    }
}
