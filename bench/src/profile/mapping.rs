//! Reads the keys of a load profile, and names the one at fault.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// An unusable profile, with the path of the key at fault.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ProfileError(pub(super) String);

/// A mapping whose keys are removed as they are read.
pub(super) struct Mapping {
    /// Its path in the file, with a dot at the end unless it is empty.
    pub(super) path: String,
    pub(super) entries: Map<String, Value>,
}

impl Mapping {
    pub(super) fn error(&self, key: &str, problem: impl std::fmt::Display) -> ProfileError {
        ProfileError(format!("{}{}: {problem}", self.path, key.escape_debug()))
    }

    /// The value of a key. As in Go, an absent or null one is the zero value.
    pub(super) fn take<T: DeserializeOwned + Default>(&mut self, key: &str) -> Result<T, ProfileError> {
        let value = self.entries.remove(key).filter(|value| !value.is_null());
        value.map_or_else(
            || Ok(T::default()),
            |value| T::deserialize(value).map_err(|error| self.error(key, error)),
        )
    }

    pub(super) fn child(&mut self, key: &str) -> Result<Option<Self>, ProfileError> {
        Ok(self.take::<Option<_>>(key)?.map(|entries| Self { path: format!("{}{key}.", self.path), entries }))
    }

    pub(super) fn children(&mut self, key: &str) -> Result<Vec<Self>, ProfileError> {
        let all = self.take::<Vec<_>>(key)?.into_iter().enumerate();
        Ok(all
            .map(|(index, entries)| Self { path: format!("{}{key}[{index}].", self.path), entries })
            .collect())
    }

    /// A count for all runners together; `None` for zero.
    pub(super) fn count(&mut self, key: &str, runners: u32, max: u64) -> Result<Option<u64>, ProfileError> {
        match u64::from(self.take::<u32>(key)?) * u64::from(runners) {
            count if count > max => {
                Err(self.error(key, format!("must be at most {max} for all runners together")))
            }
            count => Ok(Some(count).filter(|count| *count > 0)),
        }
    }

    /// Fails if there is a key besides these.
    pub(super) fn allow(&self, known: &[&str]) -> Result<(), ProfileError> {
        let unknown = self.entries.keys().find(|key| !known.contains(&key.as_str()));
        unknown.map_or(Ok(()), |key| {
            Err(self.error(key, format!("this key is not supported; expected one of {}", known.join(", "))))
        })
    }
}
