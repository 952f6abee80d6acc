//! The groups of settings and actions that a plan has.

use super::random::Random;
use super::{batches, failure_policy, operators, out_of_order, runtime_inputs, swarm, versions};

#[derive(Clone, Copy, Debug)]
pub struct Features {
    pub failure_policy: bool,
    pub poison_pills: bool,
    pub routes: bool,
    pub operators: bool,
    pub out_of_order: bool,
    pub batches: bool,
    pub runtime_inputs: bool,
    pub offsets_as_versions: bool,
    /// The order is `key`, whatever else is drawn.
    pub default_order: bool,
    /// The numbers of workers and of partitions, in place of the plan's own.
    pub size: Option<(usize, i32)>,
}

impl Features {
    pub fn of(seed: u64) -> Self {
        if seed >= swarm::FIRST_RECORDED_SEED {
            Self::draw(seed)
        } else {
            Self::of_recorded_seed(seed)
        }
    }

    fn draw(seed: u64) -> Self {
        let random = &mut Random::new(seed ^ 0xfea7);
        let failure_policy = random.chance(40);
        let batches = random.chance(25);
        Self {
            failure_policy,
            poison_pills: failure_policy && random.chance(30),
            // A topology cannot have both.
            routes: !batches && random.chance(20),
            operators: random.chance(50),
            out_of_order: true,
            batches,
            runtime_inputs: random.chance(30),
            offsets_as_versions: random.chance(25),
            size: Some((random.between(1, 3) as usize, random.between(1, 3) as i32)),
            default_order: seed >= swarm::FIRST_SEED && random.chance(50),
        }
    }

    /// The trace hashes, the regression seeds and most planted bugs depend on these plans.
    fn of_recorded_seed(seed: u64) -> Self {
        let has = |first: u64| seed % (2 * (first - 1)) >= first;
        let failure_policy = seed >= failure_policy::FIRST_SEED;
        Self {
            failure_policy,
            poison_pills: failure_policy && seed.is_multiple_of(2),
            routes: failure_policy && seed.is_multiple_of(3),
            operators: has(operators::FIRST_SEED),
            out_of_order: has(out_of_order::FIRST_SEED),
            batches: has(batches::FIRST_SEED),
            runtime_inputs: has(runtime_inputs::FIRST_SEED),
            offsets_as_versions: has(versions::FIRST_OFFSET_SEED),
            default_order: false,
            size: None,
        }
    }
}
