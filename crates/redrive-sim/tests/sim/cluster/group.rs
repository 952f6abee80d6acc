//! The group coordinator: members, generations, cooperative-sticky assignments.

use std::collections::{BTreeMap, BTreeSet};

use crate::random::Random;

/// A member id. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MemberId(pub(crate) u32);

/// The group metadata that a client sends with every offset commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) member: MemberId,
    pub(crate) generation: u32,
}

/// The process of a member: the worker and its incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Process {
    pub(crate) slot: usize,
    pub(crate) life: u32,
}

/// Why the group rejects offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    UnknownMember,
    IllegalGeneration,
    RebalanceInProgress,
}

/// Where the group is in a rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Stable,
    /// Waits for all members to join.
    Preparing,
    /// All members have joined; the assignment is being computed.
    Completing,
}

#[derive(Clone, Debug)]
struct Member {
    process: Process,
    joined: bool,
    /// The partitions that it has not released yet.
    holds: BTreeSet<i32>,
    assigned: BTreeSet<i32>,
}

#[derive(Debug)]
pub(crate) struct Group {
    partitions: i32,
    generation: u32,
    phase: Phase,
    next_member: u32,
    members: BTreeMap<MemberId, Member>,
}

impl Group {
    pub(crate) fn new(partitions: i32) -> Self {
        Self {
            partitions,
            generation: 0,
            phase: Phase::Stable,
            next_member: 1,
            members: BTreeMap::new(),
        }
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    pub(crate) fn generation(&self) -> u32 {
        self.generation
    }

    pub(crate) fn knows(&self, member: MemberId) -> bool {
        self.members.contains_key(&member)
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = (MemberId, Process)> + '_ {
        self.members
            .iter()
            .map(|(id, member)| (*id, member.process))
    }

    /// The process that was assigned a partition and has not released it.
    pub(crate) fn owner(&self, partition: i32) -> Option<Process> {
        let mut owners = self.members.values().filter(|member| {
            member.holds.contains(&partition) || member.assigned.contains(&partition)
        });
        owners.next().map(|member| member.process)
    }

    /// Checks offsets as the broker does.
    pub(crate) fn check(&self, membership: Membership) -> Result<(), Refused> {
        if !self.knows(membership.member) {
            Err(Refused::UnknownMember)
        } else if membership.generation != self.generation {
            Err(Refused::IllegalGeneration)
        } else if self.phase == Phase::Completing {
            Err(Refused::RebalanceInProgress)
        } else {
            Ok(())
        }
    }

    /// Adds a member and starts a rebalance, which the member still has to join.
    pub(crate) fn enter(&mut self, process: Process) -> MemberId {
        let id = MemberId(self.next_member);
        self.next_member += 1;
        let holds = BTreeSet::new();
        let assigned = BTreeSet::new();
        self.members.insert(
            id,
            Member {
                process,
                joined: false,
                holds,
                assigned,
            },
        );
        id
    }

    /// Removes a member that left, whose session expired, or that did not join in time.
    pub(crate) fn remove(&mut self, member: MemberId) -> bool {
        self.members.remove(&member).is_some()
    }

    /// Begins a rebalance, unless one is waiting for members already.
    pub(crate) fn prepare(&mut self) -> bool {
        if self.phase == Phase::Preparing {
            return false;
        }
        self.phase = Phase::Preparing;
        for member in self.members.values_mut() {
            member.joined = false;
        }
        true
    }

    /// Notes that a member released its revoked partitions. Returns whether there were any.
    pub(crate) fn release_revoked(&mut self, member: MemberId) -> bool {
        let Some(member) = self.members.get_mut(&member) else {
            return false;
        };
        let had_more = member.holds.difference(&member.assigned).next().is_some();
        member.holds = member.assigned.clone();
        had_more
    }

    pub(crate) fn join(&mut self, member: MemberId) {
        if let Some(member) = self.members.get_mut(&member) {
            member.joined = true;
        }
    }

    pub(crate) fn all_joined(&self) -> bool {
        self.members.values().all(|member| member.joined)
    }

    pub(crate) fn missing(&self) -> Vec<MemberId> {
        self.members
            .iter()
            .filter(|(_, member)| !member.joined)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Starts a new generation and computes the assignment. A partition that moves stays unassigned
    /// until its owner has released it.
    pub(crate) fn complete(&mut self, random: &mut Random, shuffle: AssignmentStrategy) {
        self.generation += 1;
        self.phase = Phase::Completing;
        let wanted = self.targets(random, shuffle);
        let held: BTreeSet<i32> = self
            .members
            .values()
            .flat_map(|member| member.holds.iter().copied())
            .collect();
        for (id, member) in &mut self.members {
            let mine = |partition: &i32| wanted.get(partition) == Some(id);
            let kept: Vec<i32> = member.holds.iter().copied().filter(mine).collect();
            let free = (0..self.partitions).filter(|partition| !held.contains(partition));
            member.assigned = kept.into_iter().chain(free.filter(mine)).collect();
        }
    }

    fn targets(&self, random: &mut Random, shuffle: AssignmentStrategy) -> BTreeMap<i32, MemberId> {
        let mut ids: Vec<MemberId> = self.members.keys().copied().collect();
        if ids.is_empty() || shuffle == AssignmentStrategy::Eager {
            return BTreeMap::new();
        }
        let turn = random.index(ids.len());
        ids.rotate_left(turn);
        let partitions = self.partitions as usize;
        let mut room: BTreeMap<MemberId, usize> = BTreeMap::new();
        for (index, id) in ids.iter().enumerate() {
            let extra = usize::from(index < partitions % ids.len());
            room.insert(*id, partitions / ids.len() + extra);
        }
        let mut wanted = BTreeMap::new();
        if shuffle == AssignmentStrategy::Sticky {
            for (id, member) in &self.members {
                for partition in &member.holds {
                    if let Some(left) = room.get_mut(id).filter(|left| **left > 0) {
                        *left -= 1;
                        wanted.insert(*partition, *id);
                    }
                }
            }
        }
        for partition in 0..self.partitions {
            if let std::collections::btree_map::Entry::Vacant(vacant) = wanted.entry(partition) {
                let open: Vec<MemberId> = ids.iter().copied().filter(|id| room[id] > 0).collect();
                let id = *random.pick(&open);
                *room.entry(id).or_default() -= 1;
                vacant.insert(id);
            }
        }
        wanted
    }

    /// Ends the rebalance. Offset commits are accepted again.
    pub(crate) fn stabilise(&mut self) {
        self.phase = Phase::Stable;
    }

    /// The revoked and added partitions of a member. From now on the member holds the partitions
    /// that it keeps or gains.
    pub(crate) fn assignment_change(&mut self, member: MemberId) -> Option<AssignmentChange> {
        let generation = self.generation;
        let member = self.members.get_mut(&member)?;
        let revoked: Vec<i32> = member.holds.difference(&member.assigned).copied().collect();
        let added: Vec<i32> = member.assigned.difference(&member.holds).copied().collect();
        if revoked.is_empty() {
            member.holds = member.assigned.clone();
        }
        Some(AssignmentChange {
            generation,
            revoked,
            added,
        })
    }
}

/// How partitions are assigned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AssignmentStrategy {
    /// Members keep as many partitions as balance allows.
    Sticky,
    /// All partitions are reassigned.
    Anew,
    /// All partitions are revoked, and assigned in the next generation.
    Eager,
}

/// The change of one member's assignment.
#[derive(Clone, Debug)]
pub(crate) struct AssignmentChange {
    pub(crate) generation: u32,
    pub(crate) revoked: Vec<i32>,
    pub(crate) added: Vec<i32>,
}
