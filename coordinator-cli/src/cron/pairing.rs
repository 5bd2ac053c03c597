//! Guesses which deleted job each new job was edited from.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use coordinator_node::__private::Origin;

use super::command::label_of;
use super::job::Job;

/// How many of the jobs on each side of its position a new job is compared with. Comparing thousands
/// of edited jobs with each other would delay renewals.
const NEIGHBORS: usize = 50;

/// What is known about a deleted or new job, for comparing it with others.
pub(super) struct Profile<'a> {
    name: &'a str,
    /// The default name, which stands for the command.
    command: String,
    times: String,
    line: usize,
    /// The command's words, which only a member that has had the job knows.
    words: Option<Vec<&'a str>>,
    disabled_name: Option<&'a str>,
    evidence: Evidence,
    is_paused: bool,
}

/// Why a job may come from another version of this crontab, from weakest to strongest.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Evidence {
    None,
    SamePath,
    SharedJob,
}

/// What two jobs have in common.
#[derive(Clone, Copy, PartialEq)]
enum Likeness {
    Command,
    ProgramAndTimes,
    Program,
    Times,
}

pub(super) struct Match<'a> {
    pub(super) name: &'a str,
    /// If false, the jobs could also be unrelated.
    pub(super) is_certain: bool,
}

impl<'a> Profile<'a> {
    pub(super) fn from_job(job: &'a Job) -> Self {
        Self {
            name: &job.name,
            command: job.command.default_name(),
            times: job.expression(),
            line: job.lines[0],
            words: Some(job.command.words()),
            disabled_name: job.disabled_name.as_deref(),
            evidence: Evidence::SharedJob,
            is_paused: false,
        }
    }

    pub(super) fn stored(
        name: &'a str,
        origin: &Origin,
        evidence: Evidence,
        is_paused: bool,
    ) -> Self {
        Self {
            name,
            command: origin.command.clone().unwrap_or_else(|| name.into()),
            times: origin.times.clone(),
            line: origin.line,
            words: None,
            disabled_name: None,
            evidence,
            is_paused,
        }
    }

    /// Returns whether this member knows the job only from the store.
    fn is_stored(&self) -> bool {
        self.words.is_none()
    }

    fn is_named(&self) -> bool {
        self.name != self.command
    }

    /// Returns what this deleted job has in common with `new`, if that suggests an edit. The weaker
    /// the likeness, the more evidence it needs that both jobs come from the same crontab.
    ///
    /// `is_only_change` says whether one job was deleted and one added.
    fn likeness(&self, new: &Self, is_only_change: bool) -> Option<Likeness> {
        let is_reload = !self.is_stored();
        let is_related = self.evidence == Evidence::SharedJob;
        if self.command == new.command {
            let is_plausible = !self.is_named() || self.evidence > Evidence::None;
            return is_plausible.then_some(Likeness::Command);
        }
        if self.evidence == Evidence::None {
            return None;
        }

        let program = label_of(&self.command)?;
        // The edit may have wrapped the program in another, such as `timeout`.
        let is_program = |word: &&str| word.rsplit('/').next() == Some(program);
        let same_program =
            label_of(&new.command) == Some(program) || new.words.iter().flatten().any(is_program);
        let is_named = self.is_named() || new.is_named();
        let is_sole_replacement = is_related && is_only_change;
        let is_edited_in_place = is_reload && self.line == new.line;
        let same_times = self.times == new.times;
        let names_allow_match = is_reload || !is_named;

        if same_program && same_times && names_allow_match {
            return Some(Likeness::ProgramAndTimes);
        }
        if new.disabled_name == Some(self.name) {
            return Some(Likeness::Program);
        }
        if is_named {
            return None;
        }
        if same_program {
            return (is_related || self.is_paused).then_some(Likeness::Program);
        }
        let is_replacement = is_sole_replacement || is_edited_in_place;
        (same_times && is_replacement).then_some(Likeness::Times)
    }

    /// Counts the words that are the same at the start or the end of both commands.
    fn shared_words(&self, new: &Self) -> usize {
        let (Some(old), Some(new)) = (&self.words, &new.words) else {
            return 0;
        };
        let leading = old.iter().zip(new).filter(|(a, b)| a == b);
        let trailing = old.iter().rev().zip(new.iter().rev()).filter(|(a, b)| a == b);
        leading.count() + trailing.count()
    }
}

/// Finds the old jobs that are worth comparing with a new one, as indexes into their list.
struct Index {
    new_lines: Vec<usize>,
    /// The old jobs that may come from this crontab, in the order of their lines.
    ordered: Vec<usize>,
    paused: Vec<usize>,
    by_command: BTreeMap<String, Vec<usize>>,
}

impl Index {
    fn new(new: &[Profile<'_>], old: &[Profile<'_>]) -> Self {
        let mut new_lines: Vec<_> = new.iter().map(|job| job.line).collect();
        new_lines.sort_unstable();
        let mut ordered: Vec<_> =
            (0..old.len()).filter(|&position| old[position].evidence > Evidence::None).collect();
        ordered.sort_by_key(|&position| old[position].line);
        let paused = ordered
            .iter()
            .copied()
            .filter(|&position| old[position].is_paused)
            .take(NEIGHBORS)
            .collect();
        let mut by_command = BTreeMap::<_, Vec<_>>::new();
        for (position, job) in old.iter().enumerate() {
            by_command.entry(job.command.clone()).or_default().push(position);
        }
        Self { new_lines, ordered, paused, by_command }
    }

    fn candidates(&self, job: &Profile<'_>) -> impl Iterator<Item = usize> {
        let rank = self.new_lines.partition_point(|line| *line < job.line);
        let center = rank * self.ordered.len() / self.new_lines.len();
        let nearby = self.ordered.iter().skip(center.saturating_sub(NEIGHBORS)).take(2 * NEIGHBORS);
        let same_command = self.by_command.get(&job.command).into_iter().flatten();
        nearby.chain(same_command).chain(&self.paused).copied()
    }
}

/// Pairs the most similar jobs first, and equally similar ones in the order of their lines.
///
/// Stored jobs with the same program and times can't be told apart. A paused one therefore matches
/// every such job, and so does any if there are more new jobs than old ones.
pub(super) fn pair<'a>(new: &[&Job], old: &[Profile<'a>]) -> BTreeMap<String, Match<'a>> {
    use Likeness::{Command, Program, ProgramAndTimes, Times};

    let related_count = old.iter().filter(|former| former.evidence == Evidence::SharedJob).count();
    let is_only_change = new.len() == 1 && related_count == 1;
    let mut unpaired: Vec<_> = new.iter().map(|job| Profile::from_job(job)).collect();
    let index = Index::new(&unpaired, old);
    let mut matches = BTreeMap::new();
    let mut taken = vec![false; old.len()];
    for likeness in [Command, ProgramAndTimes, Program, Times] {
        let best_match = |job: &Profile<'_>, taken: &[bool]| {
            index
                .candidates(job)
                .map(|position| (position, &old[position]))
                .filter(|(position, former)| {
                    let can_be_shared = former.is_stored() && likeness == ProgramAndTimes;
                    let is_available = !taken[*position] || can_be_shared;
                    is_available && former.likeness(job, is_only_change) == Some(likeness)
                })
                .max_by_key(|(position, former)| {
                    let is_free = !taken[*position];
                    (former.shared_words(job), former.is_paused, is_free, Reverse(former.line))
                })
        };
        unpaired.sort_by_cached_key(|job| {
            let words = best_match(job, &taken).map(|(_, former)| former.shared_words(job));
            (Reverse(words), job.line)
        });
        unpaired.retain(|job| {
            let Some((position, former)) = best_match(job, &taken) else {
                return true;
            };
            taken[position] = true;
            let is_certain = match likeness {
                Command => !former.is_stored() || !former.is_named(),
                ProgramAndTimes => !former.is_stored(),
                Program | Times => false,
            };
            matches.insert(job.name.to_owned(), Match { name: former.name, is_certain });
            false
        });
    }
    matches
}
