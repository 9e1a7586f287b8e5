//! The steps of a run, which depend only on its seed.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::incidents::Incident;
use super::site::Site;

pub struct Plan {
    pub seed: u64,
    /// The number of members at the start.
    pub size: usize,
    pub steps: Vec<Step>,
    /// Whether the run ends with a release that changes a function's result.
    pub changes_a_result: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Step {
    Release,
    Join,
    Removal,
    Restore,
    /// Lasts until the operator is called.
    Fault(Fault),
    /// One machine is permanently lost.
    LossOfOne,
    LossOfMajority,
    /// The majority is lost while another machine joins.
    LossDuringJoin,
    /// Only the member that has run a restore survives, and undoes it after the recovery.
    LossAfterRestore,
    /// A new cluster continues from S3.
    LossOfAll,
    /// The second one strikes before the operator is called, or after the operator's first step.
    Incidents(Incident, Incident),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Crash,
    PowerLoss,
    /// All machines lose their power.
    Blackout,
    FullDisk,
    ReadOnlyDisk,
}

const OPERATIONS: [(Step, u32); 4] = [(Step::Release, 4), (Step::Join, 2), (Step::Removal, 1), (Step::Restore, 2)];
const FAULTS: [(Step, u32); 10] = [
    (Step::Fault(Fault::Crash), 2),
    (Step::Fault(Fault::PowerLoss), 2),
    (Step::Fault(Fault::Blackout), 2),
    (Step::Fault(Fault::FullDisk), 3),
    (Step::Fault(Fault::ReadOnlyDisk), 3),
    (Step::LossOfOne, 2),
    (Step::LossOfMajority, 1),
    (Step::LossDuringJoin, 1),
    (Step::LossAfterRestore, 1),
    (Step::LossOfAll, 1),
];
const INCIDENTS: [(Incident, u32); 7] = [
    (Incident::ReturningMajority, 3),
    (Incident::StaleSurvivor, 3),
    (Incident::WrongClock, 2),
    (Incident::WrongRelease, 4),
    (Incident::DifferentResults, 2),
    (Incident::LossOfOne, 1),
    (Incident::Crash, 1),
];

impl Plan {
    /// Operations and faults alternate before they are shuffled with the incidents.
    pub fn draw(seed: u64, steps: u64) -> Plan {
        let mut random = StdRng::seed_from_u64(seed);
        let kinds = (0..steps).map(|step| if step % 2 == 0 { &OPERATIONS[..] } else { &FAULTS[..] });
        let mut steps: Vec<Step> =
            kinds.map(|kind| kind.choose_weighted(&mut random, |(_, weight)| *weight).unwrap().0).collect();
        let mut incident = || INCIDENTS.choose_weighted(&mut random, |(_, weight)| *weight).unwrap().0;
        steps.push(Step::Incidents(incident(), incident()));
        steps.shuffle(&mut random);
        let size = *[1, 2, 3, 3, 3].choose(&mut random).unwrap();
        Plan { seed, size, steps, changes_a_result: random.random_bool(0.1) }
    }
}

impl Site {
    /// Calls the operator first if the step cannot start in the present state.
    pub async fn take(&mut self, step: Step) {
        self.note("step", step);
        self.random = StdRng::seed_from_u64(self.step_seeds.random());
        let can_start = match step {
            Step::Release => !self.is_rolling_out,
            Step::Join | Step::Removal | Step::Restore => self.has_quorum(),
            Step::LossOfAll => !(self.is_rolling_out && self.wanted.is_doubtful()),
            Step::Incidents(..) | Step::LossDuringJoin | Step::LossAfterRestore => {
                !self.is_rolling_out && self.impaired_members() == 0
            }
            Step::Fault(_) | Step::LossOfOne | Step::LossOfMajority => true,
        };
        if !can_start {
            self.settle().await;
        }
        let count = self.members.len();
        match step {
            Step::Release => self.roll_out().await,
            Step::Join => self.join().await,
            Step::Removal if count == 1 => self.join().await,
            Step::Removal => self.remove().await,
            Step::Restore => self.restore().await,
            Step::Fault(fault) => self.inject(fault).await,
            Step::LossOfOne | Step::LossOfMajority if count == 1 => self.inject(Fault::PowerLoss).await,
            Step::LossOfOne => self.lose(1),
            Step::LossOfMajority => self.lose((count / 2 + 1).min(count - 1)),
            Step::LossDuringJoin => self.lose_majority_during_join().await,
            Step::LossAfterRestore => self.undo_after_recovery().await,
            Step::LossOfAll => self.lose_all().await,
            Step::Incidents(first, second) => self.overlap(first, second).await,
        }
        self.load.spend_requests().await;
    }
}
