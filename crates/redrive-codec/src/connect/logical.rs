//! The logical types of Connect and Debezium as text, with all their digits.

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::SignedDuration;
use jiff::civil::Date;
use serde_json::Value;

use super::object::{Object, text};
use crate::avro::decimal::{MOST_BYTES, MOST_DIGITS, digits};

const DAYS_OF_400_YEARS: i64 = 146_097;
const SECONDS_OF_DAY: i64 = 86_400;

#[derive(Clone, Copy, Debug)]
pub(super) enum Logical {
    /// With the scale, if the schema has a valid one.
    Decimal(Option<isize>),
    VariableScaleDecimal,
    Date,
    Time(Unit),
    Timestamp(Unit),
    Duration(Unit),
}

/// A fraction of a second, as its number of decimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unit(u8);

const MILLIS: Unit = Unit(3);
const MICROS: Unit = Unit(6);
const NANOS: Unit = Unit(9);

impl Logical {
    pub(super) fn of_connect(name: &Value, parameters: &Value) -> Option<Self> {
        let packages = [
            "org.apache.kafka.connect.data.",
            "io.debezium.time.",
            "io.debezium.data.",
        ];
        let name = name.as_str()?;
        Some(
            match packages.iter().find_map(|it| name.strip_prefix(it))? {
                "Decimal" => Self::Decimal(
                    parameters["scale"]
                        .to_string()
                        .trim_matches('"')
                        .parse()
                        .ok(),
                ),
                "VariableScaleDecimal" => Self::VariableScaleDecimal,
                "Date" => Self::Date,
                "Time" => Self::Time(MILLIS),
                "MicroTime" => Self::Time(MICROS),
                "NanoTime" => Self::Time(NANOS),
                "Timestamp" => Self::Timestamp(MILLIS),
                "MicroTimestamp" => Self::Timestamp(MICROS),
                "NanoTimestamp" => Self::Timestamp(NANOS),
                "MicroDuration" => Self::Duration(MICROS),
                "NanoDuration" => Self::Duration(NANOS),
                _ => return None,
            },
        )
    }

    pub(super) fn of_avro(name: &str) -> Option<Self> {
        Some(match name.strip_prefix("local-").unwrap_or(name) {
            "date" => Self::Date,
            "time-millis" => Self::Time(MILLIS),
            "time-micros" => Self::Time(MICROS),
            "timestamp-millis" => Self::Timestamp(MILLIS),
            "timestamp-micros" => Self::Timestamp(MICROS),
            "timestamp-nanos" => Self::Timestamp(NANOS),
            _ => return None,
        })
    }

    /// Returns text that needs no JSON escapes, or else what `json` should have been.
    pub(super) fn format(self, json: &str) -> Result<String, &'static str> {
        if let Some(infinity) = self.infinity(json) {
            return Ok(infinity.to_owned());
        }
        let number = || json.parse::<i64>().map_err(|_| "a 64-bit integer");
        let sign = if json.starts_with('-') { "-" } else { "" };
        Ok(match self {
            // The converter has `decimal.format=NUMERIC`.
            Self::Decimal(_) if json.starts_with(|c: char| c == '-' || c.is_ascii_digit()) => {
                json.to_owned()
            }
            Self::Decimal(scale) => decimal(json, scale)?,
            Self::VariableScaleDecimal => {
                let parts = Object::parse(json).ok_or("an object with `scale` and `value`")?;
                let scale = parts.get("scale").and_then(|scale| scale.parse().ok());
                decimal(parts.get("value").unwrap_or_default(), scale)?
            }
            Self::Date => date(number()?),
            // MySQL's times can be negative or longer than a day.
            Self::Time(unit) => format!("{sign}{}", unit.time(number()?)),
            Self::Timestamp(unit) => {
                let (ticks, day) = (number()?, SECONDS_OF_DAY * unit.per_second());
                let time = unit.time(ticks.rem_euclid(day));
                format!("{}T{time}Z", date(ticks.div_euclid(day)))
            }
            Self::Duration(unit) => {
                let (seconds, fraction) = unit.split(number()?);
                format!("{sign}PT{seconds}.{fraction}S")
            }
        })
    }

    /// Debezium writes PostgreSQL's infinite values as these numbers.
    fn infinity(self, json: &str) -> Option<&'static str> {
        match (self, json) {
            (Self::Date, "-2147472692")
            | (Self::Timestamp(MILLIS), "9223372036825200")
            | (Self::Timestamp(_), "9223372036825200000") => Some("infinity"),
            (Self::Date, "-2147472691")
            | (Self::Timestamp(MILLIS), "-9223372036832400")
            | (Self::Timestamp(_), "-9223372036832400000") => Some("-infinity"),
            _ => None,
        }
    }
}

impl Unit {
    fn per_second(self) -> i64 {
        10_i64.pow(self.0.into())
    }

    /// The seconds and the digits of the fraction, without the sign.
    fn split(self, ticks: i64) -> (i64, String) {
        let (fraction, width) = ((ticks % self.per_second()).abs(), usize::from(self.0));
        (
            (ticks / self.per_second()).abs(),
            format!("{fraction:0width$}"),
        )
    }

    fn time(self, ticks: i64) -> String {
        let (seconds, fraction) = self.split(ticks);
        let (hour, minute, second) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
        format!("{hour:02}:{minute:02}:{second:02}.{fraction}")
    }
}

fn decimal(json: &str, scale: Option<isize>) -> Result<String, &'static str> {
    let scale = scale
        .filter(|scale| scale.unsigned_abs() <= MOST_DIGITS)
        .ok_or("a decimal with a scale from -1000 to 1000")?;
    let bytes = text(json)
        .and_then(|text| BASE64_STANDARD.decode(&*text).ok())
        .filter(|bytes| (1..=MOST_BYTES).contains(&bytes.len()))
        .ok_or("a decimal of 1 to 512 bytes in base64")?;
    let mut number = digits(&bytes, scale.try_into().unwrap_or(0));
    if scale < 0 && number != "0" {
        number.push_str(&"0".repeat(scale.unsigned_abs()));
    }
    Ok(number)
}

/// jiff ends at the year 9999 and PostgreSQL does not, but the calendar repeats every 400 years.
fn date(days: i64) -> String {
    let in_cycle = SignedDuration::from_secs(days.rem_euclid(DAYS_OF_400_YEARS) * SECONDS_OF_DAY);
    let date = Date::constant(1970, 1, 1).saturating_add(in_cycle);
    let (month, day) = (date.month(), date.day());
    match i64::from(date.year()) + days.div_euclid(DAYS_OF_400_YEARS) * 400 {
        year @ 0..=9_999 => format!("{year:04}-{month:02}-{day:02}"),
        year => format!("{year:+07}-{month:02}-{day:02}"),
    }
}
