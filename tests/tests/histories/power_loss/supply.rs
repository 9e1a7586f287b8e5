//! The power supply of all machines. It fails at a chosen step of one disk, and takes all processes with it.

use std::sync::Mutex;
use std::time::Duration;

use fuser::Errno;
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::Notify;

/// The last step hangs for this long, so that a member has the time to acknowledge what it must not.
const LAST_STEP: Duration = Duration::from_millis(5);

#[derive(Default)]
pub struct Supply {
    state: Mutex<State>,
    has_failed: Notify,
}

#[derive(Default)]
struct State {
    is_off: bool,
    processes: Vec<Pid>,
    plan: Option<Plan>,
}

/// What a disk does towards stable storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// A further sync of a file, as for each write to the log.
    Routine,
    /// A change of a name, the sync of a directory, or the first sync of a file.
    Rare,
}

/// The power fails in place of a step of a disk.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub disk: usize,
    /// Steps below this kind do not count.
    pub counted: Step,
    pub steps_left: u32,
}

impl Supply {
    /// Has a child process end with the power. The caller waits for the process only after a cut or after
    /// [`Supply::unplug`], because its id is then free for other processes.
    pub fn plug_in(&self, process_id: u32) {
        let (mut state, process) = (self.state.lock().unwrap(), pid(process_id));
        state.processes.push(process);
        if state.is_off {
            state.cut();
        }
    }

    pub fn unplug(&self, process_id: u32) {
        self.state.lock().unwrap().processes.retain(|process| *process != pid(process_id));
    }

    pub fn plan(&self, plan: Plan) {
        self.state.lock().unwrap().plan = Some(plan);
    }

    pub fn is_off(&self) -> bool {
        self.state.lock().unwrap().is_off
    }

    pub async fn failure(&self) {
        while !self.is_off() {
            self.has_failed.notified().await;
        }
    }

    pub fn cut(&self) {
        self.state.lock().unwrap().cut();
        self.has_failed.notify_one();
    }

    pub fn switch_on(&self) {
        *self.state.lock().unwrap() = State::default();
    }

    /// Says whether a disk has the power for a step. No process lives to see the error.
    pub fn allow(&self, disk: usize, step: Step) -> Result<(), Errno> {
        let mut state = self.state.lock().unwrap();
        if let Some(plan) = state.plan.as_mut().filter(|plan| plan.disk == disk && step >= plan.counted) {
            if plan.steps_left == 0 {
                drop(state);
                std::thread::sleep(LAST_STEP);
                self.cut();
                return Err(Errno::EIO);
            }
            plan.steps_left -= 1;
        }
        if state.is_off { Err(Errno::EIO) } else { Ok(()) }
    }
}

impl State {
    fn cut(&mut self) {
        for process in self.processes.drain(..) {
            kill_process(process, Signal::KILL).expect("a child that was not waited for");
        }
        (self.is_off, self.plan) = (true, None);
    }
}

fn pid(process_id: u32) -> Pid {
    Pid::from_raw(process_id.cast_signed()).expect("a process")
}
