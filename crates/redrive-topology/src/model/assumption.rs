//! What a topology can state about its records, where they are ambiguous.

/// A value of `assume`. Without it, the records that it is about wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Assumption {
    /// A filter may exclude a record whose schema lacks the field that it reads.
    MissingFieldIsNoMatch,
    /// A filter may exclude a record that has the wanted value in another notation.
    OtherNotationIsNoMatch,
    /// A due time that is too small for a date means no delay.
    SmallDueTimeIsPast,
    /// The number 0 in the id field of an Avro or Protobuf record is its id.
    ZeroIsAnId,
    /// The handler decrypts what a schema's rule has encrypted.
    HandlerDecrypts,
    /// The handler treats a row with `__deleted` as a delete.
    HandlerReadsDeletedFlag,
    /// The key fields in a route's URL identify a row without the others.
    UrlsIdentifyRows,
    /// A partial row may be handled although an earlier record of its key is a dead letter.
    PartialRowsAreIndependent,
}

impl Assumption {
    /// All variants.
    pub const ALL: [Self; 8] = [
        Self::MissingFieldIsNoMatch,
        Self::OtherNotationIsNoMatch,
        Self::SmallDueTimeIsPast,
        Self::ZeroIsAnId,
        Self::HandlerDecrypts,
        Self::HandlerReadsDeletedFlag,
        Self::UrlsIdentifyRows,
        Self::PartialRowsAreIndependent,
    ];

    /// Returns the word in topology files.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::MissingFieldIsNoMatch => "missing-field-is-no-match",
            Self::OtherNotationIsNoMatch => "other-notation-is-no-match",
            Self::SmallDueTimeIsPast => "small-due-time-is-past",
            Self::ZeroIsAnId => "zero-is-an-id",
            Self::HandlerDecrypts => "handler-decrypts",
            Self::HandlerReadsDeletedFlag => "handler-reads-deleted-flag",
            Self::UrlsIdentifyRows => "urls-identify-rows",
            Self::PartialRowsAreIndependent => "partial-rows-are-independent",
        }
    }

    /// Returns the line of a pipeline that states it, in backticks.
    pub fn line(self) -> String {
        format!("`assume = [\"{}\"]`", self.as_str())
    }
}
