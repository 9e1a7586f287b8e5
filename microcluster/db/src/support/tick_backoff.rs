//! Exponential backoff for periodic work, counted in skipped ticks rather than in time.

/// Most occasions that are skipped between two tries.
const PAUSE_MAX: u32 = 64;

/// Decides at each occasion whether to try: always while tries are useful, after doubling pauses while they are not.
#[derive(Debug)]
pub struct TickBackoff {
    /// Occasions to skip before the next try.
    pause: u32,
    /// Occasions to skip after the next useless try.
    next: u32,
}

impl Default for TickBackoff {
    fn default() -> TickBackoff {
        TickBackoff { pause: 0, next: 1 }
    }
}

impl TickBackoff {
    /// Whether to attempt the work on this tick.
    pub fn is_time(&mut self) -> bool {
        let is_time = self.pause == 0;
        self.pause = self.pause.saturating_sub(1);
        is_time
    }

    /// Records the result of an attempt.
    pub fn note(&mut self, was_useful: bool) {
        if was_useful {
            *self = TickBackoff::default();
        } else {
            self.pause = self.next;
            self.next = (self.next * 2).min(PAUSE_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the tries in so many occasions, all with the same result.
    fn tries(backoff: &mut TickBackoff, occasions: u32, was_useful: bool) -> u32 {
        let mut tries = 0;
        for _ in 0..occasions {
            if backoff.is_time() {
                backoff.note(was_useful);
                tries += 1;
            }
        }
        tries
    }

    #[test]
    fn pauses_double_while_tries_are_useless() {
        let mut backoff = TickBackoff::default();
        assert_eq!(tries(&mut backoff, 100, true), 100);
        // After pauses of 1, 2, 4 … 32.
        assert_eq!(tries(&mut backoff, 70, false), 7);
        assert_eq!(tries(&mut backoff, 65 * 3, false), 3);
        assert_eq!(tries(&mut backoff, 64, true), 0);
        assert_eq!(tries(&mut backoff, 10, true), 10, "one success is enough");
    }
}
