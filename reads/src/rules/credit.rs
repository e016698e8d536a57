//! The credit that a useless wait earns.
//!
//! A wait is useless if no other read shares it, as when a client sends one read after another. Such a client
//! would be slowed down by every wait. So its next reads skip the wait, and ever more of them while its waits stay useless.

/// The reads that the first useless wait earns. Each further one earns `GROWTH` times as many as the last.
const MIN_EARNED: u64 = 2;
const GROWTH: u64 = 4;
const MAX_EARNED: u64 = 128;

/// The reads that may skip their wait.
#[derive(Debug, Default)]
pub(super) struct Credit {
    left: u64,
    /// The credit that the last wait earned.
    earned: u64,
}

impl Credit {
    pub(super) fn new(left: u64) -> Self {
        Self { left, earned: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.left == 0
    }

    /// Pays for one read. Returns false if the read has to wait.
    pub(super) fn spend(&mut self) -> bool {
        let can_pay = !self.is_empty();
        self.left -= u64::from(can_pay);
        can_pay
    }

    pub(super) fn on_useless_wait(&mut self) {
        self.earned = (GROWTH * self.earned).clamp(MIN_EARNED, MAX_EARNED);
        self.left = self.earned;
    }

    pub(super) fn on_shared_wait(&mut self) {
        self.earned = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn useless_waits_earn_ever_more_until_one_is_shared() {
        let mut credit = Credit::default();
        let earn = |credit: &mut Credit| {
            credit.on_useless_wait();
            (0..1_000).take_while(|_| credit.spend()).count()
        };
        assert_eq!([(); 5].map(|()| earn(&mut credit)), [2, 8, 32, 128, 128]);
        credit.on_shared_wait();
        assert_eq!(earn(&mut credit), 2);
    }
}
