//! The bearer token, which is reloaded from its file when it is rejected.

use std::path::{Path, PathBuf};
use std::sync::{PoisonError, RwLock};

use hyper::header::HeaderValue;

use crate::BuildHandlerError;
use redrive_topology::model::Token as Spec;
use redrive_topology::text_file;

#[derive(Debug)]
pub(super) struct BearerToken {
    current: RwLock<HeaderValue>,
    file: Option<PathBuf>,
}

/// The result of looking for a newer token.
#[derive(Debug)]
pub(super) enum Renewal {
    Newer(HeaderValue),
    Same,
    /// The token file cannot be read.
    Unreadable(String),
}

impl BearerToken {
    /// Takes the token from the topology, or reads its file.
    pub(super) fn new(spec: &Spec) -> Result<Self, BuildHandlerError> {
        let (current, file) = match spec {
            Spec::Fixed(text) => {
                let current = bearer(&text.plain).map_err(|why| BuildHandlerError::Header {
                    name: "authorization".to_owned(),
                    why,
                })?;
                (current, None)
            }
            Spec::File(path) => {
                let file = |why| BuildHandlerError::File {
                    key: "token",
                    path: path.clone(),
                    why,
                };
                (read(path).map_err(file)?, Some(path.clone()))
            }
        };
        Ok(Self {
            current: RwLock::new(current),
            file,
        })
    }

    /// The value of the `Authorization` header.
    pub(super) fn current(&self) -> HeaderValue {
        self.current
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Looks for a token newer than the rejected one. If many calls are rejected at once, the first
    /// reads the file and most others reuse its result.
    pub(super) async fn renew(&self, refused: &HeaderValue) -> Renewal {
        let current = self.current();
        if current != *refused {
            return Renewal::Newer(current);
        }
        let Some(path) = self.file.clone() else {
            return Renewal::Same;
        };
        // A file on a network volume may block.
        let read = tokio::task::spawn_blocking(move || read(&path)).await;
        match read.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(found) if found == *refused => Renewal::Same,
            Ok(found) => {
                *self.current.write().unwrap_or_else(PoisonError::into_inner) = found.clone();
                Renewal::Newer(found)
            }
            Err(why) => Renewal::Unreadable(format!(
                "the token was refused, and its file cannot be used: {why}"
            )),
        }
    }
}

fn read(path: &Path) -> Result<HeaderValue, String> {
    let text = text_file::read_named(path).map_err(|error| error.to_string())?;
    bearer(&text).map_err(str::to_owned)
}

/// The header value for a token, ignoring surrounding whitespace such as a trailing newline.
fn bearer(token: &str) -> Result<HeaderValue, &'static str> {
    let token = token.trim();
    if token.is_empty() {
        return Err("the token is empty");
    }
    let mut value = HeaderValue::try_from(format!("Bearer {token}"))
        .map_err(|_| "the token contains characters that HTTP does not allow")?;
    value.set_sensitive(true);
    Ok(value)
}
