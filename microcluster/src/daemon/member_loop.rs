//! The daemon's main task: the loop that owns the member, and makes every transition of the lifecycle.
//!
//! The loop publishes the state of each turn, and runs the turn in a critical task. At rest, a turn waits for an order.
//! During a change it rejects orders, and the change says which turn comes next. A stop, a fatal error or a panic ends
//! the loop, and the next start finishes or undoes an interrupted change.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tracing::{Instrument, Span};

use super::turn::{Change, Halt, Outcome, Turn, panicked};
use super::{Core, CoreShared, systemd};
use crate::error::{Chain, Fatal};
use crate::state::{Command, InitError, Lifecycle, Order, OrderResult, Reaction, Responder};

/// The next turn, and the caller who waits for it.
pub(super) struct Next {
    outcome: Outcome,
    responder: Option<Responder>,
    span: Span,
    /// Each turn passes the orders on. They fail once a turn has no successor.
    commands: mpsc::Receiver<Command>,
}

/// Receives the successor of a turn. The sender is dropped if the daemon stops or the turn panics.
type TurnEnd = oneshot::Receiver<Result<Next, Fatal>>;

/// Lets the start tell the loop what the state directory calls for.
pub(super) struct FirstTurn {
    pub sender: oneshot::Sender<Result<Next, Fatal>>,
    pub commands: mpsc::Receiver<Command>,
}

impl FirstTurn {
    /// Returns what the caller of an order for this turn would get.
    pub async fn begin(self, turn: Turn) -> OrderResult {
        let (FirstTurn { sender, commands }, (responder, result)) = (self, oneshot::channel());
        let first = Next { outcome: Outcome::done(turn), responder: Some(responder), span: Span::current(), commands };
        sender.send(Ok(first)).ok();
        result.await.unwrap_or(Err(InitError::Interrupted))
    }
}

impl Core {
    /// Runs the daemon from the end of its start until its exit.
    pub(super) async fn run(self, mut turn: TurnEnd) -> Result<(), Fatal> {
        let halt = loop {
            let next = self.await_turn(turn).await;
            let lifecycle = next.as_ref().map_or(Lifecycle::Stopped, |next| next.outcome.next.lifecycle());
            let transition = self.shared.state.advance(lifecycle);
            turn = match next {
                Ok(next) => self.shared.spawn_turn(transition.map(|()| next)),
                Err(halt) => break halt,
            };
        };
        self.finish_stop().await;
        let Halt::Fatal(fatal) = halt else { return Ok(()) };
        // A task drops its channels while it unwinds, so the consequence of a panic can arrive before the panic.
        Err(self.fatal_panic().now_or_never().unwrap_or(fatal))
    }

    /// Returns the successor of a turn. If there is none, it stops the member first.
    async fn await_turn(&self, mut turn: TurnEnd) -> Result<Next, Halt> {
        let state = &self.shared.state;
        let halt = tokio::select! {
            biased;
            // The start runs in its caller's task, and must not open anything after the stop.
            fatal = self.fatal_panic(), if state.lifecycle() != Lifecycle::Starting => Halt::Fatal(fatal),
            Ok(ended) = &mut turn => match ended {
                Ok(next) => return Ok(next),
                Err(fatal) => Halt::Fatal(fatal),
            },
            () = state.stopping().cancelled() => Halt::Stopping,
        };
        if let Halt::Fatal(fatal) = &halt {
            tracing::error!(error = %Chain(fatal), "stopping the daemon because of a fatal error");
        }
        if state.settings().notifies_systemd {
            systemd::stopping();
        }
        self.shared.interrupt().await;
        // A change that has finished meanwhile counts, so its caller gets the result, and its member stops gracefully.
        if let (Halt::Stopping, Ok(Ok(next))) = (&halt, turn.try_recv()) {
            return Ok(next);
        }
        self.stop_serving().await;
        Err(halt)
    }

    async fn fatal_panic(&self) -> Fatal {
        panicked(&self.shared.state.supervisor().fatal_panic().await)
    }
}

impl CoreShared {
    /// `next` is an error if the table has rejected the transition.
    fn spawn_turn(self: &Arc<Self>, next: Result<Next, Fatal>) -> TurnEnd {
        let (shared, (done, turn)) = (self.clone(), oneshot::channel());
        self.spawn_critical("lifecycle", async move {
            match async { shared.take_turn(next?).await }.await {
                Ok(next) => drop(done.send(Ok(next))),
                Err(Halt::Fatal(fatal)) => drop(done.send(Err(fatal))),
                Err(Halt::Stopping) => {}
            }
        });
        turn
    }

    async fn take_turn(self: &Arc<Self>, next: Next) -> Result<Next, Halt> {
        let Next { outcome: Outcome { next: turn, result }, mut responder, span, mut commands } = next;
        match turn {
            Turn::Wait => tracing::info!("waiting to be initialised; bootstrap or join a cluster with `microctl init`"),
            Turn::Serve(node) => self.become_member(&node).await,
            Turn::StayBehind => self.wait_for_new_version().await,
            Turn::Change(change) => {
                if !change.is_awaited() {
                    respond(responder.take(), result);
                }
                let outcome = self.await_change(change, span, &mut commands).await?;
                return Ok(Next { outcome, responder, span: Span::none(), commands });
            }
        }
        respond(responder, result);
        let (turn, responder, span) = self.next_order(&mut commands).await?;
        Ok(Next { outcome: Outcome::done(turn), responder, span, commands })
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
            Change::Rebuild(member, reason) => Box::pin(self.rebuild(*member, reason)),
            Change::Reset { force } => Box::pin(self.reset(force)),
            Change::Leave => Box::pin(self.leave()),
        }
    }

    /// Responds to orders until one of them needs another turn. Returns that turn, and the order's caller and span.
    async fn next_order(
        &self,
        commands: &mut mpsc::Receiver<Command>,
    ) -> Result<(Turn, Option<Responder>, Span), Halt> {
        while let Some(Some(command)) = self.state.stopping().run_until_cancelled(commands.recv()).await {
            let Command { order, span, responder } = command;
            let turn = match order.reaction(self.state.lifecycle()) {
                Reaction::Accept(order) => self.turn_for(order).instrument(span.clone()).await,
                Reaction::Reject(reason) => Err(reason.into()),
                Reaction::Exit(fatal) => return Err(Halt::Fatal(fatal)),
            };
            let result = match turn {
                Ok(Some(turn)) => return Ok((turn, responder, span)),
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
