//! The id of a case, which a dead letter carries in `redrive-case`.

use std::fmt;
use std::str::FromStr;

use crate::record::class::UnknownWord;
use crate::record::position::Origin;

/// Identifies a case. Text form: `topic/partition/offset#n`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CaseId {
    /// The source record.
    pub origin: Origin,
    /// Numbers the dead letters of that source record, from 1.
    pub number: u32,
}

impl fmt::Display for CaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.origin, self.number)
    }
}

impl FromStr for CaseId {
    type Err = UnknownWord;

    fn from_str(text: &str) -> Result<Self, UnknownWord> {
        let read = || {
            let (origin, number) = text.rsplit_once('#')?;
            let number = number.parse().ok().filter(|number| *number > 0)?;
            Some(Self {
                origin: Origin::read(origin)?,
                number,
            })
        };
        read().ok_or_else(|| UnknownWord {
            kind: "case, like `orders/3/17#1`",
            word: format!("{text:.300}"),
        })
    }
}
