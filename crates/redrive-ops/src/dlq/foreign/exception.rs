//! An exception of Java or .NET with its causes, and the class, reason and detail that follow from their names.

use redrive_core::class::{Class, Reason, ReasonName};
use redrive_core::headers::{LONGEST_DETAIL, cut_detail};

/// An exception and its causes, the outermost first; empty where the headers name none.
#[derive(Debug)]
pub(super) struct Chain<'a>(Vec<Exception<'a>>);

#[derive(Debug)]
struct Exception<'a> {
    /// With its package or namespace; empty where only the message is known.
    class: &'a str,
    message: &'a str,
}

impl<'a> Chain<'a> {
    /// The exception that was caught.
    pub(super) fn new(class: Option<&'a str>, message: Option<&'a str>) -> Self {
        Self(Vec::new()).caused_by(class, message)
    }

    /// Adds a cause, if anything is known of it.
    pub(super) fn caused_by(mut self, class: Option<&'a str>, message: Option<&'a str>) -> Self {
        if class.is_some() || message.is_some() {
            self.0.push(Exception {
                class: class.unwrap_or_default(),
                message: message.unwrap_or_default(),
            });
        }
        self
    }

    /// Adds the causes in what `Throwable.printStackTrace` wrote. Those of suppressed exceptions are indented, and left out.
    pub(super) fn traced(mut self, trace: Option<&'a str>) -> Self {
        let causes = trace
            .unwrap_or_default()
            .lines()
            .filter_map(|line| line.strip_prefix("Caused by: "));
        let causes = causes.map(|cause| cause.split_once(": ").unwrap_or((cause, "")));
        // A message may hold such a line too, and a chain that loops ends in `[CIRCULAR REFERENCE: …]`.
        let causes = causes.filter(|(class, _)| !class.is_empty() && !class.contains(' '));
        self.0
            .extend(causes.map(|(class, message)| Exception { class, message }));
        self
    }

    /// Whether one of the exceptions has this simple name.
    pub(super) fn has(&self, name: &str) -> bool {
        self.0
            .iter()
            .any(|exception| exception.simple_name() == name)
    }

    /// The class, where the exceptions tell one. A timeout goes first: a parser also fails on an answer that broke off.
    pub(super) fn class(&self) -> Option<Class> {
        if self.0.iter().any(Exception::is_timeout) {
            Some(Class::Unknown)
        } else {
            self.0
                .iter()
                .any(Exception::is_of_decoding)
                .then_some(Class::Poison)
        }
    }

    /// The simple name of the innermost exception, unless it makes no reason or one of redrive's own.
    pub(super) fn reason(&self) -> Option<Reason> {
        let reason = kebab(self.0.last()?.simple_name()).parse().ok();
        reason.filter(|reason| matches!(reason, Reason::Named(_)))
    }

    /// Class and message of the innermost exception, on one line.
    pub(super) fn detail(&self) -> String {
        let Some(Exception { class, message }) = self.0.last() else {
            return String::new();
        };
        // Frames of Java and .NET, where a message quotes a stack trace.
        let frames = ["\n\tat ", "\n   at "]
            .into_iter()
            .filter_map(|frame| message.find(frame))
            .min();
        let message = frames
            .and_then(|end| message.get(..end))
            .unwrap_or(message)
            .trim();
        let between = if class.is_empty() || message.is_empty() {
            ""
        } else {
            ": "
        };
        let text = class
            .chars()
            .chain(between.chars())
            .chain(message.chars())
            .take(LONGEST_DETAIL);
        // It is shown on terminals.
        cut_detail(text.map(|c| if c.is_control() { ' ' } else { c }).collect())
    }
}

impl Exception<'_> {
    /// Without package, enclosing classes (`$`, `+`), numbers of anonymous classes and .NET's type arguments.
    fn simple_name(&self) -> &str {
        let class = self.class.split('`').next().unwrap_or_default();
        let mut parts = class.rsplit(['.', '$', '+']);
        parts
            .find(|part| !part.bytes().all(|byte| byte.is_ascii_digit()))
            .unwrap_or_default()
    }

    fn is_timeout(&self) -> bool {
        const NAMES: [&str; 3] = ["timeout", "timedout", "deadlineexceeded"];
        // Sockets, gRPC in Java and .NET, `HttpClient` in .NET and HTTP 504 say it in the message of a general exception.
        const MESSAGES: [&str; 5] = [
            "timed out",
            "deadline_exceeded",
            "deadlineexceeded",
            "httpclient.timeout",
            "gateway timeout",
        ];
        mentions(self.simple_name(), &NAMES) || mentions(self.message, &MESSAGES)
    }

    fn is_of_decoding(&self) -> bool {
        // Of Kafka, Spring, Jackson, Gson, System.Text.Json, Json.NET, Protocol Buffers and Avro.
        const NAMES: [&str; 12] = [
            "serializationexception",
            "conversionexception",
            "jsonparse",
            "jsonmapping",
            "jsonsyntax",
            "jsonreader",
            "jsonexception",
            "streamreadexception",
            "mismatchedinput",
            "unrecognizedproperty",
            "invalidprotocolbuffer",
            "avrotype",
        ];
        // Databases use the word for transactions that conflict.
        mentions(self.simple_name(), &NAMES) && !mentions(self.class, &["sql"])
    }
}

fn mentions(text: &str, lower_case_words: &[&str]) -> bool {
    let text = text.to_ascii_lowercase();
    lower_case_words.iter().any(|word| text.contains(word))
}

/// `SQLTimeoutException` as `sql-timeout-exception`, cut to the length of a reason.
fn kebab(name: &str) -> String {
    let mut words = String::new();
    let mut before = ' ';
    let mut chars = name.chars().peekable();
    while let Some(c) = chars.next().filter(|_| words.len() < ReasonName::LONGEST) {
        let ends_acronym = chars.peek().is_some_and(char::is_ascii_lowercase);
        let begins_word = !before.is_ascii_alphanumeric()
            || c.is_ascii_uppercase() && (!before.is_ascii_uppercase() || ends_acronym);
        if c.is_ascii_alphanumeric() {
            if begins_word && !words.is_empty() {
                words.push('-');
            }
            words.push(c.to_ascii_lowercase());
        }
        before = c;
    }
    words.truncate(ReasonName::LONGEST);
    words.trim_end_matches('-').to_owned()
}
