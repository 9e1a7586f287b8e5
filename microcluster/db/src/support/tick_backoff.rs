//! Exponential backoff for periodic work, counted in skipped ticks rather than in time.

/// Maximum number of skipped ticks between two attempts.
const SKIPPED_TICKS_MAX: u32 = 64;

/// Decides at each tick whether to try: always while attempts are useful, otherwise with exponential backoff.
#[derive(Debug)]
pub struct TickBackoff {
    /// Ticks to skip before the next try.
    pause: u32,
    /// Ticks to skip after the next useless try.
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
            self.next = (self.next * 2).min(SKIPPED_TICKS_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the attempts in `ticks` ticks, all with the same result.
    fn tries(backoff: &mut TickBackoff, ticks: u32, was_useful: bool) -> u32 {
        let mut tries = 0;
        for _ in 0..ticks {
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
