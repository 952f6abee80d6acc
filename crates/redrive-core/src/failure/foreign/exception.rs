//! Derives class, reason and detail from a Java or .NET exception and its causes.

use crate::record::class::{Class, Reason, ReasonName};
use crate::record::headers::{LONGEST_DETAIL, cut_detail};

/// An exception and its causes, outermost first. Empty if the headers name none.
#[derive(Debug)]
pub(super) struct ExceptionChain<'a>(Vec<Exception<'a>>);

#[derive(Debug)]
struct Exception<'a> {
    /// Fully qualified. Empty if only the message is known.
    class: &'a str,
    message: &'a str,
}

impl<'a> ExceptionChain<'a> {
    /// Starts a chain with the caught exception.
    pub(super) fn new(class: Option<&'a str>, message: Option<&'a str>) -> Self {
        Self(Vec::new()).caused_by(class, message)
    }

    /// Adds a cause, unless both class and message are missing.
    pub(super) fn caused_by(mut self, class: Option<&'a str>, message: Option<&'a str>) -> Self {
        if class.is_some() || message.is_some() {
            self.0.push(Exception {
                class: class.unwrap_or_default(),
                message: message.unwrap_or_default(),
            });
        }
        self
    }

    /// Adds the causes from `Throwable.printStackTrace` output. Causes of suppressed exceptions are
    /// indented and are ignored.
    pub(super) fn traced(mut self, trace: Option<&'a str>) -> Self {
        let causes = trace
            .unwrap_or_default()
            .lines()
            .filter_map(|line| line.strip_prefix("Caused by: "));
        let causes = causes.map(|cause| cause.split_once(": ").unwrap_or((cause, "")));
        // A message may hold such a line too, and a chain that loops ends in
        // `[CIRCULAR REFERENCE: …]`.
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

    /// Whether Spring could not deserialise or convert the record for its listener.
    pub(super) fn is_of_spring_decoding(&self) -> bool {
        const CLASSES: [&str; 3] = [
            "org.springframework.kafka.support.serializer.DeserializationException",
            "org.springframework.kafka.support.converter.ConversionException",
            "org.springframework.messaging.converter.MessageConversionException",
        ];
        self.0
            .iter()
            .any(|exception| CLASSES.contains(&exception.class))
    }

    /// The class that the exceptions imply. A timeout takes precedence, because a parser also fails
    /// on a truncated response.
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

    /// The simple name of the innermost exception, unless it is not a valid reason or is a built-in
    /// one.
    pub(super) fn reason(&self) -> Option<Reason> {
        let reason = kebab(self.0.last()?.simple_name()).parse().ok();
        reason.filter(|reason| matches!(reason, Reason::Named(_)))
    }

    /// Class and message of the innermost exception, on one line.
    pub(super) fn detail(&self) -> String {
        let Some(Exception { class, message }) = self.0.last() else {
            return String::new();
        };
        // A message may quote a Java or .NET stack trace.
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
        // The detail is printed to terminals.
        cut_detail(text.map(|c| if c.is_control() { ' ' } else { c }).collect())
    }
}

impl Exception<'_> {
    /// Without package, enclosing classes (`$`, `+`), numbers of anonymous classes and .NET's type
    /// arguments.
    fn simple_name(&self) -> &str {
        let class = self.class.split('`').next().unwrap_or_default();
        let mut parts = class.rsplit(['.', '$', '+']);
        parts
            .find(|part| !part.bytes().all(|byte| byte.is_ascii_digit()))
            .unwrap_or_default()
    }

    fn is_timeout(&self) -> bool {
        const NAMES: [&str; 3] = ["timeout", "timedout", "deadlineexceeded"];
        // Sockets, gRPC, .NET's `HttpClient` and HTTP 504 report a timeout only in the message of a
        // generic exception.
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
        // From Kafka, Spring, Jackson, Gson, System.Text.Json, Json.NET, Protocol Buffers and Avro.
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
        // Databases call a transaction conflict a serialization failure.
        mentions(self.simple_name(), &NAMES) && !mentions(self.class, &["sql"])
    }
}

fn mentions(text: &str, lower_case_words: &[&str]) -> bool {
    let text = text.to_ascii_lowercase();
    lower_case_words.iter().any(|word| text.contains(word))
}

/// Converts `SQLTimeoutException` to `sql-timeout-exception`, truncated to the length of a reason.
fn kebab(name: &str) -> String {
    let mut words = String::new();
    let mut before = ' ';
    let mut chars = name.chars().peekable();
    while let Some(c) = chars.next()
        && words.len() < ReasonName::LONGEST
    {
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
