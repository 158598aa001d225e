//! Measures the drift of each worker's clock against the leader's.
//!
//! A lease is a duration measured on two clocks, and its margin allows for a drift of 1%. Each
//! renewal gives two facts about the worker's clock `W` as a function of the leader's time. A
//! renewal sent at `w` and received at `l` implies `W(l) >= w`. A response sent at `l` and
//! received at `w` implies `W(l) <= w`. Two facts bound the clock rate between them regardless of
//! network delay, which only widens the bounds. A correct clock is therefore never suspected, and
//! a drifting clock is detected as soon as the bounds are tighter than its error.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_model::{Epoch, WorkerId};
use quorate_runtime::protocol::messages::RenewalReceipt;
use tokio::time::Instant;

use super::leases::DRIFT_PERCENT;

/// The drift above which a worker is quarantined: half of what the lease margin allows.
const DRIFT_PPM_MAX: f64 = DRIFT_PERCENT as f64 * 10_000.0 / 2.0;

/// The drift below which a quarantined worker is released. The gap to [`DRIFT_PPM_MAX`] prevents
/// flapping.
const DRIFT_PPM_SOUND: f64 = DRIFT_PPM_MAX * 0.8;

/// How long facts are kept. Over a minute, 100 ms round trips give bounds that are 0.2% apart.
const WINDOW: Duration = Duration::from_secs(60);

/// The period for which only the tightest fact of each kind is kept.
const BUCKET: Duration = Duration::from_secs(2);

/// Rates over shorter periods are ignored, because clocks have limited resolution.
const SPAN_MIN: Duration = Duration::from_secs(5);

/// How long a clock must be accurate before it is trusted again.
const SPAN_SOUND: Duration = Duration::from_secs(45);

/// The limit on unacknowledged responses. A worker has at most a few renewals in flight.
const ANSWERS_MAX: usize = 8;

/// The assessment of a clock.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ClockAssessment {
    /// Inconclusive.
    Open,
    /// The drift exceeds the limit. Holds the estimate in parts per million (ppm).
    Unsound(i32),
    /// The clock has been accurate for long enough. Holds the estimated drift in ppm.
    Sound(i32),
}

/// Drift measurements of all workers that renew their leases.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    clocks: BTreeMap<WorkerId, Clock>,
}

/// A lower or upper bound, `worker_ns`, on the worker's clock at the leader's time `at`.
#[derive(Clone, Copy, Debug)]
struct ClockBound {
    at: Instant,
    worker_ns: u64,
}

/// The tightest bounds within one period.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    begun: Instant,
    at_least: Option<ClockBound>,
    at_most: Option<ClockBound>,
}

#[derive(Debug)]
struct Clock {
    epoch: Epoch,
    /// The worker's send time of each renewal, and the leader's time of its response.
    answers: VecDeque<(u64, Instant)>,
    /// Oldest first.
    buckets: VecDeque<Bucket>,
    /// When excessive drift was last detected. Earlier facts cannot clear the clock, because the
    /// average of a bad and a good period may look good.
    unsound_at: Option<Instant>,
}

impl Clocks {
    /// Records a renewal and assesses the clock. `sent_at` and `heard` are on the worker's clock,
    /// and `received_at` is on the leader's.
    pub(super) fn hear(
        &mut self,
        (worker, epoch): (WorkerId, Epoch),
        sent_at: u64,
        heard: Option<RenewalReceipt>,
        received_at: Instant,
    ) -> ClockAssessment {
        let new = || Clock {
            epoch,
            answers: VecDeque::new(),
            buckets: VecDeque::new(),
            unsound_at: None,
        };
        let clock = self.clocks.entry(worker).or_insert_with(new);
        if clock.epoch != epoch {
            // The worker may have rebooted, which resets its monotonic clock.
            *clock = new();
        }
        clock.evict_old(received_at);
        let at_least = ClockBound { at: received_at, worker_ns: sent_at };
        let at_most = heard.and_then(|heard| clock.answered(heard));
        clock.record(at_least, at_most);
        let finding = clock.assess(at_least, at_most);
        if matches!(finding, ClockAssessment::Unsound(_)) {
            clock.unsound_at = Some(received_at);
        }
        finding
    }

    /// Records the response to a renewal. `now` must be read before the response is sent.
    pub(super) fn answer(&mut self, worker: WorkerId, sent_at: u64, now: Instant) {
        let Some(clock) = self.clocks.get_mut(&worker) else { return };
        if clock.answers.len() >= ANSWERS_MAX {
            clock.answers.pop_front();
        }
        clock.answers.push_back((sent_at, now));
    }

    /// Removes a worker whose lease has ended.
    pub(super) fn end(&mut self, worker: WorkerId) {
        self.clocks.remove(&worker);
    }

    /// Removes all workers at the end of a term.
    pub(super) fn clear(&mut self) {
        self.clocks.clear();
    }
}

impl Clock {
    fn evict_old(&mut self, now: Instant) {
        let is_old = |bucket: &Bucket| now.saturating_duration_since(bucket.begun) > WINDOW;
        while self.buckets.front().is_some_and(is_old) {
            self.buckets.pop_front();
        }
    }

    /// Converts an acknowledged response into an upper bound.
    fn answered(&mut self, heard: RenewalReceipt) -> Option<ClockBound> {
        let position = self.answers.iter().position(|&(sent_at, _)| sent_at == heard.sent_at)?;
        let (_, at) = self.answers.drain(..=position).next_back()?;
        Some(ClockBound { at, worker_ns: heard.at })
    }

    /// Stores the facts if they are tighter than those in the current bucket.
    fn record(&mut self, at_least: ClockBound, at_most: Option<ClockBound>) {
        let begun = at_most.map_or(at_least.at, |fact| fact.at.min(at_least.at));
        let is_full =
            |bucket: &Bucket| at_least.at.saturating_duration_since(bucket.begun) > BUCKET;
        if self.buckets.back().is_none_or(is_full) {
            self.buckets.push_back(Bucket { begun, at_least: None, at_most: None });
        }
        let Some(bucket) = self.buckets.back_mut() else { return };
        if bucket.at_least.is_none_or(|kept| lead_ns(kept, at_least) > 0.0) {
            bucket.at_least = Some(at_least);
        }
        if let Some(at_most) = at_most
            && bucket.at_most.is_none_or(|kept| lead_ns(kept, at_most) < 0.0)
        {
            bucket.at_most = Some(at_most);
        }
    }

    /// Assesses the clock by comparing the newest facts with the stored ones.
    fn assess(&self, at_least: ClockBound, at_most: Option<ClockBound>) -> ClockAssessment {
        let (mut unsound, mut sound) = (None, None);
        for bucket in &self.buckets {
            let over_ppm = bucket.at_most.and_then(|old| rate_ppm(old, at_least));
            let under_ppm = at_most.zip(bucket.at_least).and_then(|(new, old)| rate_ppm(old, new));
            // The oldest buckets come first and give the tightest bounds on the rate.
            if unsound.is_none() {
                let too_fast = over_ppm.filter(|&ppm| ppm > DRIFT_PPM_MAX);
                unsound = too_fast.or_else(|| under_ppm.filter(|&ppm| ppm < -DRIFT_PPM_MAX));
            }
            let age = at_least.at.saturating_duration_since(bucket.begun);
            if let (Some(over), Some(under)) = (over_ppm, under_ppm)
                && sound.is_none()
                && age >= SPAN_SOUND
                && self.unsound_at.is_none_or(|at| at < bucket.begun)
                && over >= -DRIFT_PPM_SOUND
                && under <= DRIFT_PPM_SOUND
            {
                sound = Some(f64::midpoint(over, under));
            }
        }
        match (unsound, sound) {
            (Some(ppm), _) => ClockAssessment::Unsound(round_ppm(ppm)),
            (None, Some(ppm)) => ClockAssessment::Sound(round_ppm(ppm)),
            (None, None) => ClockAssessment::Open,
        }
    }
}

/// Returns how much the worker's clock gained on the leader's between two facts, in nanoseconds.
fn lead_ns(from: ClockBound, to: ClockBound) -> f64 {
    nanos(from.worker_ns, to.worker_ns) - seconds(from.at, to.at) * 1e9
}

/// Returns that gain in ppm of the elapsed time, or `None` if too little time has elapsed.
fn rate_ppm(from: ClockBound, to: ClockBound) -> Option<f64> {
    let span = to.at.checked_duration_since(from.at).filter(|span| *span >= SPAN_MIN)?;
    Some(lead_ns(from, to) / span.as_secs_f64() / 1e3)
}

#[expect(clippy::cast_precision_loss, reason = "a minute has fewer nanoseconds than 2^53")]
fn nanos(from: u64, to: u64) -> f64 {
    if to >= from { (to - from) as f64 } else { -((from - to) as f64) }
}

fn seconds(from: Instant, to: Instant) -> f64 {
    let back = from.saturating_duration_since(to).as_secs_f64();
    to.saturating_duration_since(from).as_secs_f64() - back
}

#[expect(clippy::cast_possible_truncation, reason = "saturating on overflow is acceptable")]
fn round_ppm(ppm: f64) -> i32 {
    ppm.round() as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKER: (WorkerId, Epoch) = (WorkerId(7), Epoch(9));

    /// A simulated worker, leader and network, in virtual time.
    struct World {
        clocks: Clocks,
        zero: Instant,
        /// True time.
        now: Duration,
        worker_ns: u64,
        ppm: i64,
        heard: Option<RenewalReceipt>,
        rng_state: u64,
    }

    impl World {
        fn new(ppm: i64) -> Self {
            let (zero, now, worker_ns) = (Instant::now(), Duration::ZERO, 1_000_000_000_000_000);
            Self {
                clocks: Clocks::default(),
                zero,
                now,
                worker_ns,
                ppm,
                heard: None,
                rng_state: 42,
            }
        }

        /// Returns a pseudo-random number less than `below`.
        fn random(&mut self, below: u64) -> u64 {
            self.rng_state ^= self.rng_state << 13;
            self.rng_state ^= self.rng_state >> 7;
            self.rng_state ^= self.rng_state << 17;
            self.rng_state % below
        }

        fn advance(&mut self, ms: u64) {
            self.now += Duration::from_millis(ms);
            self.worker_ns += ms * 1_000_000_u64.saturating_add_signed(self.ppm);
        }

        /// Simulates a renewal and its response with the given one-way delays.
        fn renew(&mut self, there_ms: u64, back_ms: u64) -> ClockAssessment {
            let sent_at = self.worker_ns;
            let heard = self.heard.take();
            self.advance(there_ms);
            let finding = self.clocks.hear(WORKER, sent_at, heard, self.zero + self.now);
            self.clocks.answer(WORKER.0, sent_at, self.zero + self.now);
            self.advance(back_ms);
            self.heard = Some(RenewalReceipt { sent_at, at: self.worker_ns });
            finding
        }

        /// Simulates renewals with random delays of up to `delay_ms`. Some responses are lost.
        fn renewals(&mut self, seconds: u64, delay_ms: u64) -> Vec<ClockAssessment> {
            let end = self.now + Duration::from_secs(seconds);
            let mut findings = Vec::new();
            while self.now < end {
                let (there, back) = (self.random(delay_ms + 1), self.random(delay_ms + 1));
                findings.push(self.renew(there, back));
                if self.random(10) == 0 {
                    self.heard = None;
                }
                let pause = 500 + self.random(2_000);
                self.advance(pause);
            }
            findings
        }
    }

    fn is_unsound(finding: &ClockAssessment) -> bool {
        matches!(finding, ClockAssessment::Unsound(_))
    }

    #[test]
    fn network_delay_never_makes_a_good_clock_suspect() {
        for ppm in [-4_900, -500, 0, 500, 4_900] {
            for delay_ms in [0, 20, 500, 5_000, 30_000] {
                let findings = World::new(ppm).renewals(1_800, delay_ms);
                assert!(!findings.iter().any(is_unsound), "{ppm} ppm, {delay_ms} ms: {findings:?}");
            }
        }
    }

    #[test]
    fn growing_one_way_delay_is_not_mistaken_for_drift() {
        let mut world = World::new(0);
        for round in 0..600 {
            // A queue that adds 3% of delay as it fills, and then drains.
            let delay = 60 * if round < 300 { round } else { 600 - round };
            let finding = world.renew(delay, 1);
            assert!(!is_unsound(&finding), "round {round}: {finding:?}");
            world.advance(2_000);
        }
    }

    #[test]
    fn pause_on_either_side_is_not_mistaken_for_drift() {
        for (there_ms, back_ms) in [(20_000, 1), (1, 20_000), (20_000, 20_000)] {
            let mut world = World::new(300);
            world.renewals(120, 5);
            let mut findings = vec![world.renew(there_ms, back_ms)];
            findings.extend(world.renewals(120, 5));
            assert!(!findings.iter().any(is_unsound), "{there_ms} {back_ms}: {findings:?}");
        }
    }

    #[test]
    fn drift_is_detected_within_a_minute() {
        for ppm in [-20_000, -8_000, 8_000, 50_000] {
            let findings = World::new(ppm).renewals(60, 30);
            let Some(&ClockAssessment::Unsound(found)) =
                findings.iter().rfind(|one| is_unsound(one))
            else {
                panic!("a drift of {ppm} ppm was not detected: {findings:?}");
            };
            assert!((i64::from(found) - ppm).abs() < 3_000, "{ppm} ppm was estimated as {found}");
        }
    }

    #[test]
    fn recovered_clock_is_trusted_only_after_the_probation_period() {
        let mut world = World::new(12_000);
        assert!(world.renewals(60, 10).iter().any(is_unsound));
        world.ppm = 100;
        let since = world.now;
        loop {
            let finding = world.renew(5, 5);
            let after = world.now - since;
            if let ClockAssessment::Sound(ppm) = finding {
                assert!(after >= SPAN_SOUND, "trusted after {after:?}");
                assert!((-500..500).contains(&ppm), "{ppm}");
                break;
            }
            assert!(after < 2 * WINDOW, "not trusted after {after:?}");
            world.advance(2_000);
        }
        assert!(!world.renewals(300, 10).iter().any(is_unsound));
    }

    #[test]
    fn a_clock_at_the_limit_is_not_trusted_again() {
        let mut world = World::new(4_700);
        let findings = world.renewals(300, 10);
        assert!(findings.iter().all(|one| *one == ClockAssessment::Open), "{findings:?}");
    }

    #[test]
    fn new_epoch_resets_the_drift_measurement() {
        let mut world = World::new(0);
        world.renewals(60, 5);
        let at = world.zero + world.now + Duration::from_secs(10);
        let finding = world.clocks.hear((WORKER.0, Epoch(10)), 5, None, at);
        assert_eq!(finding, ClockAssessment::Open);
    }
}
