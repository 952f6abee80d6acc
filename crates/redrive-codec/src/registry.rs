//! The schema registry client, shared by all workers of a process.
//!
//! It has a thread, a cache, and one lookup per missing schema. A lookup retries with backoff while
//! any caller holds its ticket. Callers block only if they opt in. Failures are cached only until
//! the next attempt.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, thread};

use tokio::runtime::{Builder, Handle};
use tokio::sync::{Semaphore, oneshot};

use crate::CodecError;
use crate::cache::Cache;
use crate::frame::SchemaName;
use crate::schema::CompiledSchema;
use client::RegistryClient;
use redrive_topology::model::{OutputSchema, SchemaRegistry, Text};

mod client;
pub(super) mod encryption;
mod endpoint;
mod login;
mod lookup;
mod response;

/// The concurrency limit for first attempts, and separately for retries.
const MAX_CONCURRENT_FETCHES: usize = 8;
/// Schema parsers recurse, some with large stack frames.
const STACK: usize = 16 << 20;

/// A schema registry client. Its thread stops when the last clone is dropped.
#[derive(Clone)]
pub struct Registry {
    shared: Arc<RegistryInner>,
    runtime: Handle,
    _alive: Arc<oneshot::Sender<()>>,
}

struct RegistryInner {
    client: RegistryClient,
    unknown_after: Duration,
    /// Separate from retries, so that failing lookups do not delay a new one.
    first_tries: Semaphore,
    further_tries: Semaphore,
    book: Mutex<SchemaTable>,
    watchers: Mutex<Vec<Box<dyn Fn() + Send>>>,
}

#[derive(Default)]
struct SchemaTable {
    known: Cache<(SchemaName, Subject)>,
    open: BTreeMap<LookupKey, LookupHandle>,
}

/// The subject that a schema id is looked up with. Ids are unique only within a registry context, which the subject selects.
pub(super) type Subject = Arc<str>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LookupKey {
    Named(SchemaName, Subject),
    /// With the subject of the output topic, for a schema that is given by its id.
    Output(OutputSchema, Subject),
}

/// The state of the schema that a record names.
#[derive(Debug)]
pub(super) enum SchemaStatus {
    Known(Arc<CompiledSchema>),
    /// The schema does not exist. The text completes "names schema X, which ...".
    Unknown(&'static str),
    NotYet,
}

/// Keeps a lookup alive, and retains its result even after cache eviction.
#[derive(Clone, Debug)]
pub(super) struct LookupHandle(Arc<SchemaLookup>);

#[derive(Debug)]
struct SchemaLookup {
    wanted: LookupKey,
    state: Mutex<LookupState>,
    changed: Condvar,
    /// Whether the schema was requested since the last attempt.
    was_asked: AtomicBool,
}

#[derive(Clone, Debug)]
enum LookupState {
    /// The first attempt is in progress.
    Asked,
    /// The last attempt failed with this error.
    Unavailable(String),
    /// The registry reported that the schema does not exist.
    Missing(String),
    /// The schema has been missing for `unknown-schema-after`.
    Unknown,
    Known(Arc<CompiledSchema>),
}

/// The schemas that some records wait for. Their lookups continue until this is dropped.
#[derive(Debug, Default)]
pub struct Awaited {
    tickets: BTreeMap<LookupKey, LookupHandle>,
    /// For operator commands, which wait for one attempt and accept its result.
    is_one_try: bool,
}

impl Registry {
    /// Starts the client without sending a request.
    ///
    /// # Errors
    ///
    /// Fails if TLS cannot be configured or the thread cannot be started.
    pub fn open(settings: &SchemaRegistry) -> Result<Self, CodecError> {
        let failed = |why: String| CodecError::Registry { why };
        let shared = Arc::new(RegistryInner {
            client: RegistryClient::new(settings).map_err(failed)?,
            unknown_after: settings.unknown_after,
            first_tries: Semaphore::new(MAX_CONCURRENT_FETCHES),
            further_tries: Semaphore::new(MAX_CONCURRENT_FETCHES),
            book: Mutex::default(),
            watchers: Mutex::default(),
        });
        let (alive, ended) = oneshot::channel();
        let (started_sender, started) = crossbeam_channel::bounded(1);
        let work = move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _ = started_sender.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(ended);
            }
            Err(error) => drop(started_sender.send(Err(error))),
        };
        let thread = thread::Builder::new()
            .name("schema-registry".to_owned())
            .stack_size(STACK)
            .spawn(work);
        let runtime = thread.and_then(|_| started.recv().map_err(std::io::Error::other)?);
        Ok(Self {
            shared,
            runtime: runtime.map_err(|error| failed(error.to_string()))?,
            _alive: Arc::new(alive),
        })
    }

    /// Checks that `url`, one of the URLs of `settings`, is a registry that lets these credentials
    /// read `subject`. The subject need not exist.
    ///
    /// # Errors
    ///
    /// Returns the reason why it is not.
    pub async fn probe(settings: &SchemaRegistry, url: &Text, subject: &str) -> Result<(), String> {
        let mut settings = settings.clone();
        settings.urls = vec![url.clone()];
        RegistryClient::new(&settings)?.probe(subject).await
    }

    pub(super) fn watch(&self, wake: impl Fn() + Send + 'static) {
        locked(&self.shared.watchers).push(Box::new(wake));
    }

    /// Looks up a schema, and adds it to `awaited` if it is not available yet.
    pub(super) fn schema(
        &self,
        name: SchemaName,
        subject: &Subject,
        awaited: &mut Awaited,
    ) -> SchemaStatus {
        let wanted = LookupKey::Named(name, Arc::clone(subject));
        let ticket = match awaited.tickets.get(&wanted) {
            Some(ticket) => ticket.clone(),
            None => {
                let mut book = locked(&self.shared.book);
                match book.known.find((name, Arc::clone(subject))) {
                    Some(schema) => return SchemaStatus::Known(schema),
                    None => self.ticket(&mut book, wanted),
                }
            }
        };
        let is_first =
            |state: &mut LookupState| awaited.is_one_try && matches!(state, LookupState::Asked);
        let state = ticket
            .0
            .changed
            .wait_while(locked(&ticket.0.state), is_first);
        let answer = match &*state.unwrap_or_else(PoisonError::into_inner) {
            LookupState::Known(schema) => SchemaStatus::Known(Arc::clone(schema)),
            LookupState::Missing(_) if !awaited.is_one_try => SchemaStatus::NotYet,
            LookupState::Missing(_) | LookupState::Unknown => {
                SchemaStatus::Unknown("the registry does not have")
            }
            LookupState::Asked | LookupState::Unavailable(_) => SchemaStatus::NotYet,
        };
        if matches!(answer, SchemaStatus::NotYet) {
            awaited.add(ticket);
        }
        answer
    }

    /// Fetches an output schema, retrying until it exists. A subject's latest schema is refreshed
    /// every minute.
    pub(super) fn of_output(&self, schema: &OutputSchema, subject: Subject) -> LookupHandle {
        self.ticket(
            &mut locked(&self.shared.book),
            LookupKey::Output(schema.clone(), subject),
        )
    }

    fn ticket(&self, book: &mut SchemaTable, wanted: LookupKey) -> LookupHandle {
        let ticket = book.open.entry(wanted).or_insert_with_key(|wanted| {
            let wanted = wanted.clone();
            let state = Mutex::new(LookupState::Asked);
            let question = Arc::new(SchemaLookup {
                wanted,
                state,
                changed: Condvar::new(),
                was_asked: false.into(),
            });
            self.runtime.spawn(lookup::run_lookup(
                Arc::clone(&self.shared),
                Arc::clone(&question),
            ));
            LookupHandle(question)
        });
        ticket.0.was_asked.store(true, Ordering::Relaxed);
        ticket.clone()
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Registry")
    }
}

impl LookupHandle {
    pub(super) fn schema(&self) -> Option<Arc<CompiledSchema>> {
        if let LookupState::Known(schema) = &*locked(&self.0.state) {
            Some(Arc::clone(schema))
        } else {
            None
        }
    }
}

impl Awaited {
    /// Makes lookups block for one attempt and treat a 404 as final.
    pub fn one_try() -> Self {
        Self {
            is_one_try: true,
            ..Self::default()
        }
    }

    /// The last error of a pending lookup, or `None` if none has failed.
    pub fn hindrance(&self) -> Option<String> {
        self.tickets
            .values()
            .find_map(|ticket| match &*locked(&ticket.0.state) {
                LookupState::Unavailable(words) | LookupState::Missing(words) => {
                    Some(words.clone())
                }
                LookupState::Asked | LookupState::Unknown | LookupState::Known(_) => None,
            })
    }

    pub fn is_empty(&self) -> bool {
        self.tickets.is_empty()
    }

    pub fn join(&mut self, mut other: Self) {
        self.tickets.append(&mut other.tickets);
    }

    /// Drops completed lookups. Returns whether any remain.
    pub fn retain_pending(&mut self) -> bool {
        self.tickets.retain(|_, ticket| {
            !matches!(
                *locked(&ticket.0.state),
                LookupState::Known(_) | LookupState::Unknown
            )
        });
        !self.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.tickets.len()
    }

    pub(super) fn add(&mut self, ticket: LookupHandle) {
        if !self.tickets.contains_key(&ticket.0.wanted) {
            self.tickets.insert(ticket.0.wanted.clone(), ticket);
        }
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
