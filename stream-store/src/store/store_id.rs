//! The store's identity, independent of its address: a random id in the file `id`, which is created with the data
//! directory.
//!
//! A store that starts without its volume mounted looks as if all streams had been deleted, but its id shows that it is
//! a different store. A store that replaces a lost one lists the lost id on an additional line, and accepts calls for
//! both.

use std::path::Path;

use tracing::warn;
use weir_types::Result;
use weir_types::ids::StoreId;

use crate::disk::{read_file, replace_file};

/// Returns the ids that the store in `dir` accepts, its own first. Returns an empty list if the file cannot be read or
/// written, so that the store can still open.
pub(crate) fn of(dir: &Path) -> Vec<StoreId> {
    known_or_new(&dir.join("id"))
        .inspect_err(
            |error| warn!(dir = %dir.display(), %error, "could not read or write the store id, continuing without one"),
        )
        .unwrap_or_default()
}

fn known_or_new(path: &Path) -> Result<Vec<StoreId>> {
    let bytes = read_file(path)?.unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    // Do not overwrite a file with a mistyped line, because jobs identify the store by the other lines.
    let known = lines.map(StoreId::new).collect::<Result<Vec<_>>>()?;
    if !known.is_empty() {
        return Ok(known);
    }
    let new = StoreId::new(uuid::Uuid::new_v4().simple().to_string())?;
    replace_file(path, format!("{new}\n").as_bytes())?;
    Ok(vec![new])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_directory_keeps_its_id_and_every_other_has_another() {
        let dir = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let ids = of(dir.path());
        assert_eq!(ids.len(), 1);
        assert_eq!(of(dir.path()), ids);
        assert_ne!(of(other.path()), ids);
    }

    #[test]
    fn lines_that_are_added_by_hand_are_further_ids_and_mistyped_ones_cost_none() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("id");
        let own = of(dir.path()).remove(0);
        let both = format!("{own}\n\n lost \n");
        std::fs::write(&file, &both).unwrap();
        assert_eq!(of(dir.path()), [own, StoreId::new("lost").unwrap()]);
        let mistyped = format!("{both}id: lost\n");
        std::fs::write(&file, &mistyped).unwrap();
        assert_eq!(of(dir.path()), []);
        assert_eq!(std::fs::read_to_string(&file).unwrap(), mistyped);
    }
}
