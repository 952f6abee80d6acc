//! The logical types of Connect and Debezium as text, with all their digits.

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::SignedDuration;
use jiff::civil::Date;
use serde_json::Value;

use super::object::{Object, text};
use crate::avro::decimal::{MOST_BYTES, MOST_DIGITS, digits, with_point};

const DAYS_OF_400_YEARS: i64 = 146_097;
const SECONDS_OF_DAY: i64 = 86_400;
const WITHIN_SCALE: &str = "a decimal with a scale from -1000 to 1000";

/// Infinite timestamps in any unit: the limits of PostgreSQL's JDBC driver, and those of 64 bits.
const POSITIVE_LIMITS: [&str; 2] = ["9223372036825200000", "9223372036854775807"];
const NEGATIVE_LIMITS: [&str; 3] = [
    "-9223372036832400000",
    "-9223372036854775807",
    "-9223372036854775808",
];

#[derive(Clone, Copy, Debug)]
pub(super) enum Logical {
    /// With the scale, if the schema has a valid one.
    Decimal(Option<isize>),
    VariableScaleDecimal,
    Date,
    Time(Unit),
    Timestamp(Unit),
    Duration(Unit),
    /// A date or a timestamp of `time.precision.mode=isostring`.
    IsoText,
}

/// A fraction of a second, as its number of decimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unit(u8);

pub(super) const MILLIS: Unit = Unit(3);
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
            match packages
                .iter()
                .find_map(|package| name.strip_prefix(package))?
            {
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
                "IsoDate" | "IsoTimestamp" => Self::IsoText,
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

    /// Returns the content of a JSON string, or else what `json` should have been.
    pub(super) fn format(self, json: &str) -> Result<String, &'static str> {
        if let Some(infinity) = self.infinity(json) {
            return Ok(infinity.to_owned());
        }
        let number = || json.parse::<i64>().map_err(|_| "a 64-bit integer");
        let sign = if json.starts_with('-') { "-" } else { "" };
        Ok(match self {
            // The converter has `decimal.format=NUMERIC`.
            Self::Decimal(_) if json.starts_with(|c: char| c == '-' || c.is_ascii_digit()) => {
                without_exponent(json).ok_or(WITHIN_SCALE)?
            }
            Self::Decimal(scale) => decimal(json, scale)?,
            Self::VariableScaleDecimal => {
                let parts = Object::parse(json).ok_or("an object with `scale` and `value`")?;
                let scale = parts.get("scale").and_then(|scale| scale.parse().ok());
                decimal(parts.get("value").unwrap_or_default(), scale)?
            }
            Self::IsoText => {
                let content = json
                    .strip_prefix('"')
                    .and_then(|rest| rest.strip_suffix('"'));
                content.ok_or("a string")?.to_owned()
            }
            Self::Date => date(number()?),
            // MySQL's times can be negative or longer than a day.
            Self::Time(unit) => format!("{sign}{}", unit.time(number()?)),
            Self::Timestamp(unit) => {
                let ticks = number()?;
                let day = SECONDS_OF_DAY * unit.per_second();
                let time = unit.time(ticks.rem_euclid(day));
                format!("{}T{time}Z", date(ticks.div_euclid(day)))
            }
            Self::Duration(unit) => {
                let (seconds, fraction) = unit.split(number()?);
                format!("{sign}PT{seconds}.{fraction}S")
            }
        })
    }

    /// Debezium writes PostgreSQL's infinite values as these numbers and dates.
    fn infinity(self, json: &str) -> Option<&'static str> {
        let [positive, negative]: [&[&str]; 2] = match self {
            // The first is from the log. A snapshot has the driver's limits, cut to 32 bits, on a day
            // that depends on the connector's time zone.
            Self::Date => [
                &["-2147472692", "-622191234", "-622191233", "2147483647"],
                &["-2147472691", "-625821272", "-625821271", "-2147483648"],
            ],
            Self::Timestamp(_) if POSITIVE_LIMITS.contains(&json) => return Some("infinity"),
            Self::Timestamp(_) if NEGATIVE_LIMITS.contains(&json) => return Some("-infinity"),
            Self::Timestamp(MILLIS) => [&["9223372036825200"], &["-9223372036832400"]],
            // Debezium 3.1 multiplies the driver's limits by 1,000, which overflows.
            Self::Timestamp(NANOS) => [&["-29575808000"], &["22375808000"]],
            Self::IsoText => [
                &[
                    "+294247-01-10T04:00:25.2Z",
                    "-5877611-06-21Z",
                    "+292278994-08-16Z",
                    "+292278994-08-17Z",
                ],
                &[
                    "-290308-12-21T19:59:27.6Z",
                    "-5877611-06-22Z",
                    "+292269055-12-02Z",
                    "+292269055-12-03Z",
                ],
            ],
            Self::Timestamp(_)
            | Self::Decimal(_)
            | Self::VariableScaleDecimal
            | Self::Time(_)
            | Self::Duration(_) => return None,
        };
        let value = json.trim_matches('"');
        positive
            .contains(&value)
            .then_some("infinity")
            .or(negative.contains(&value).then_some("-infinity"))
    }
}

impl Unit {
    fn per_second(self) -> i64 {
        10_i64.pow(self.0.into())
    }

    /// The seconds and the digits of the fraction, without the sign.
    fn split(self, ticks: i64) -> (i64, String) {
        let fraction = (ticks % self.per_second()).abs();
        let width = usize::from(self.0);
        (
            (ticks / self.per_second()).abs(),
            format!("{fraction:0width$}"),
        )
    }

    fn time(self, ticks: i64) -> String {
        let (seconds, fraction) = self.split(ticks);
        let hour = seconds / 3_600;
        let minute = seconds / 60 % 60;
        let second = seconds % 60;
        format!("{hour:02}:{minute:02}:{second:02}.{fraction}")
    }
}

fn decimal(json: &str, scale: Option<isize>) -> Result<String, &'static str> {
    let scale = scale
        .filter(|scale| scale.unsigned_abs() <= MOST_DIGITS)
        .ok_or(WITHIN_SCALE)?;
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

/// Writes out a JSON number such as `1.2E-7`, with all its digits. `None` if its scale exceeds the limit.
pub(super) fn without_exponent(number: &str) -> Option<String> {
    let Some((mantissa, exponent)) = number.split_once(['e', 'E']) else {
        return Some(number.to_owned());
    };
    let sign = if mantissa.starts_with('-') { "-" } else { "" };
    let mantissa = mantissa.trim_start_matches('-');
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let scale = isize::try_from(fraction.len())
        .ok()?
        .checked_sub(exponent.parse().ok()?);
    let scale = scale.filter(|scale| scale.unsigned_abs() <= MOST_DIGITS)?;
    let zeros = "0".repeat(scale.min(0).unsigned_abs());
    let digits = [whole, fraction, &zeros].concat();
    let scale = scale.max(0).unsigned_abs();
    Some(with_point(sign, digits.trim_start_matches('0'), scale))
}

/// jiff ends at the year 9999 and PostgreSQL does not, but the calendar repeats every 400 years.
fn date(days: i64) -> String {
    let in_cycle = SignedDuration::from_secs(days.rem_euclid(DAYS_OF_400_YEARS) * SECONDS_OF_DAY);
    let date = Date::constant(1970, 1, 1).saturating_add(in_cycle);
    let month = date.month();
    let day = date.day();
    match i64::from(date.year()) + days.div_euclid(DAYS_OF_400_YEARS) * 400 {
        year @ 0..=9_999 => format!("{year:04}-{month:02}-{day:02}"),
        year => format!("{year:+07}-{month:02}-{day:02}"),
    }
}
