//! A simulated world that contains only a [`Catalog`], and compares it with a model after each random request.
//!
//! In a cluster, each object has one pin, ref or attachment, and hardly any object expires. Here a few objects share
//! them, expire, and return all the time. The model stores no counts or sums: it computes them when they are needed.

use std::collections::BTreeMap;
use std::fmt::Debug;

use gritmesh_runtime::{Rng, Seed, UnixTime};
use gritmesh_store::exchange::UploadId;
use gritmesh_testkit::{Checked, pick, require};

use super::{Catalog, CatalogEntry, CatalogError, ExpectedRef, RefChange};

/// The number of requests in a run.
const REQUESTS: u64 = 100;
/// The id and the size of each object.
const OBJECTS: [(&str, u64); 3] = [("0a", 1), ("0f", 2), ("f0", 4)];
const REFS: [&str; 3] = ["a", "ab", "b"];
const ACTOR: &str = "film/a";

/// Runs the world of one seed.
///
/// # Errors
/// If the catalog differs from the model. The text says how.
pub fn play(seed: u64) -> Checked {
    let (mut rng, mut world) = (Seed::from_number(seed).rng(), World::default());
    for now_ms in 1..=REQUESTS {
        world.now_ms = now_ms;
        let (id, bytes) = pick(&mut rng, &OBJECTS);
        match rng.below(12) {
            0 | 1 => world.add(id, bytes, pick(&mut rng, &[None, Some(3), Some(6)])),
            2 | 3 => world.pin(id, rng.chance(0.3)),
            4..=6 => world.name(rng.chance(0.4).then_some(id), &mut rng),
            7 => world.attach(id),
            8 | 9 => world.review(&mut rng),
            _ => world.expire(now_ms.saturating_sub(rng.below(8))),
        }?;
        world.check_objects(&mut rng)?;
        world.check_refs(&mut rng)?;
        world.check_attachments(&mut rng)?;
    }
    if rng.chance(0.05) { check_large_catalog(&mut rng) } else { Ok(()) }
}

/// A catalog with more than one page of everything limits its lists, and counts the objects of an earlier release.
fn check_large_catalog(rng: &mut Rng) -> Checked {
    let (mut catalog, count) = (Catalog::default(), 1_001 + rng.below(20));
    let id = |number: u64| format!("{number:04x}");
    for number in 0..count {
        same("add", &catalog.add(id(number), 3, key(number), number, None), &Ok(()))?;
        same("attach", &catalog.attach(id(number), key(number + 1), ACTOR.into()), &Ok(3))?;
        let names = if number % 200 < 20 { vec![id(number), "often".into()] } else { vec![id(number)] };
        for name in names {
            same("name", &catalog.name(name, Some(id(number)), ExpectedRef::Any, number), &Ok(()))?;
        }
    }
    let lengths = [
        catalog.list(String::new(), None, usize::MAX).map(|page| page.len()),
        catalog.list_refs(String::new(), None, usize::MAX).map(|page| page.len()),
        catalog.unconfirmed(String::new(), 2 * count, usize::MAX).map(|page| page.len()),
    ];
    same("a long list", &lengths, &[Ok(1_000), Ok(1_000), Ok(1_000)])?;
    let newest: Vec<u64> = (0..count).rev().filter(|number| number % 200 < 20).take(100).collect();
    let history = catalog.ref_history("often".into());
    same("ref_history", &history.map(|it| it.iter().map(|change| change.since_ms).collect()), &Ok(newest))?;
    // Earlier releases do not maintain the sum.
    catalog.used_bytes = 0;
    let full = CatalogError::Full { used_bytes: 3 * count, limit_bytes: 3 * count };
    same("add", &catalog.add(id(count), 1, key(count), count, Some(3 * count)), &Err(full))?;
    same("add", &catalog.add(id(count), 1, key(count), count, None), &Ok(()))?;
    same("used_bytes", &catalog.used_bytes(), &(3 * count + 1))
}

/// The catalog, and the model of its content.
#[derive(Default)]
struct World {
    catalog: Catalog,
    now_ms: u64,
    /// The counts of refs and attachments are always 0 here.
    objects: BTreeMap<String, CatalogEntry>,
    /// The history of each ref, the newest object first.
    refs: BTreeMap<String, Vec<RefChange>>,
    /// The object of each attachment, and whether the attachment is confirmed.
    attachments: BTreeMap<String, (String, bool)>,
    /// The uploads that have not expired, each with the time when a newer upload replaced it.
    uploads: BTreeMap<String, Option<u64>>,
}

impl World {
    fn add(&mut self, id: &str, bytes: u64, limit: Option<u64>) -> Checked {
        let (upload, used_bytes) = (key(self.now_ms), self.used_bytes());
        let added = self.catalog.add(id.into(), bytes, upload.clone(), self.now_ms, limit);
        self.uploads.insert(upload.clone(), None);
        let exceeded = limit.filter(|limit| !self.objects.contains_key(id) && used_bytes + bytes > *limit);
        if let Some(limit_bytes) = exceeded {
            return same("add", &added, &Err(CatalogError::Full { used_bytes, limit_bytes }));
        }
        let entry = self.objects.entry(id.into()).or_default();
        self.uploads.entry(entry.upload.clone()).and_modify(|replaced| *replaced = Some(self.now_ms));
        (entry.bytes, entry.upload, entry.unused_since_ms) = (bytes, upload, self.now_ms);
        same("add", &added, &Ok(()))
    }

    fn pin(&mut self, id: &str, pinned: bool) -> Checked {
        if let Some(entry) = self.objects.get_mut(id)
            && std::mem::replace(&mut entry.pinned, pinned)
        {
            entry.unused_since_ms = self.now_ms;
        }
        let entry = self.catalog.pin(id.into(), pinned, self.now_ms);
        same("pin", &entry.map(comparable), &self.entry(id))
    }

    fn name(&mut self, id: Option<&str>, rng: &mut Rng) -> Checked {
        let (name, (other, _)) = (pick(rng, &REFS), pick(rng, &OBJECTS));
        let found = self.refs.get(name).map(|history| history[0].id.clone());
        let (expected, holds) = match rng.below(4) {
            0 => (ExpectedRef::Absent, found.is_none()),
            1 => (ExpectedRef::Object(other.into()), found.as_deref() == Some(other)),
            _ => (ExpectedRef::Any, true),
        };
        let named = self.catalog.name(name.into(), id.map(str::to_owned), expected, self.now_ms);
        if !holds {
            return same("name", &named, &Err(CatalogError::Changed { found }));
        }
        same("name", &named, &id.map_or(Ok(()), |id| self.entry(id).map(drop)))?;
        if named.is_err() || found.as_deref() == id {
            return Ok(());
        }
        if let Some(id) = id {
            let change = RefChange { id: id.into(), since_ms: self.now_ms };
            self.refs.entry(name.into()).or_default().insert(0, change);
        } else {
            self.refs.remove(name);
        }
        self.release(found);
        Ok(())
    }

    fn attach(&mut self, id: &str) -> Checked {
        let attached = self.catalog.attach(id.into(), key(self.now_ms), ACTOR.into());
        if attached.is_ok() {
            self.attachments.insert(key(self.now_ms), (id.into(), false));
        }
        same("attach", &attached, &self.entry(id).map(|entry| entry.bytes))
    }

    /// Confirms or removes some attachments. The request also has a key that may be unknown, removed or repeated.
    fn review(&mut self, rng: &mut Rng) -> Checked {
        let mut keys = vec![key(rng.below(self.now_ms))];
        keys.extend(self.attachments.keys().filter(|_| rng.chance(0.7)).cloned());
        if rng.chance(0.3) {
            for key in &keys {
                self.attachments.entry(key.clone()).and_modify(|(_, is_confirmed)| *is_confirmed = true);
            }
            return same("confirm", &self.catalog.confirm(keys), &Ok(()));
        }
        for key in &keys {
            let removed = self.attachments.remove(key);
            self.release(removed.map(|(id, _)| id));
        }
        same("detach", &self.catalog.remove_attachments(&keys, self.now_ms), &Ok(()))
    }

    fn expire(&mut self, before_ms: u64) -> Checked {
        let asked: Vec<String> = self.uploads.keys().cloned().collect();
        for (id, _) in OBJECTS {
            let is_needed = |entry: CatalogEntry| {
                entry.pinned || entry.refs + entry.attachments > 0 || entry.unused_since_ms >= before_ms
            };
            if !self.entry(id).is_ok_and(is_needed) {
                self.objects.remove(id);
            }
        }
        self.uploads.retain(|upload, replaced| {
            *replaced >= Some(before_ms) || self.objects.values().any(|entry| entry.upload == *upload)
        });
        let expired = asked.iter().filter(|upload| !self.uploads.contains_key(*upload)).cloned().collect();
        same("expire", &self.catalog.expire(asked, before_ms), &Ok(expired))
    }

    /// Records that an object has lost a ref or an attachment.
    fn release(&mut self, id: Option<String>) {
        if let Some(entry) = id.and_then(|id| self.objects.get_mut(&id)) {
            entry.unused_since_ms = self.now_ms;
        }
    }

    fn used_bytes(&self) -> u64 {
        self.objects.values().map(|entry| entry.bytes).sum()
    }

    fn entry(&self, id: &str) -> Result<CatalogEntry, CatalogError> {
        let entry = self.objects.get(id).cloned().ok_or_else(|| CatalogError::Missing { id: id.into() })?;
        let refs = self.refs.values().filter(|history| history[0].id == id).count() as u32;
        let attachments = self.attachments.values().filter(|(object, _)| object == id).count() as u32;
        Ok(comparable(CatalogEntry { refs, attachments, ..entry }))
    }

    fn check_objects(&self, rng: &mut Rng) -> Checked {
        let (prefix, limit) = (pick(rng, &["", "", "0", "0f", "f"]), pick(rng, &[1, 9]));
        let after = rng.chance(0.3).then(|| pick(rng, &OBJECTS).0);
        let ids = self.objects.keys().filter(|id| id.starts_with(prefix) && Some(id.as_str()) > after);
        let wanted: Vec<_> = ids.take(limit).map(|id| (id.clone(), self.entry(id))).collect();
        let listed = self.catalog.list(prefix.into(), after.map(str::to_owned), limit);
        let listed = listed.map(|page| page.into_iter().map(|(id, it)| (id, Ok(comparable(it)))).collect());
        same("list", &listed, &Ok(wanted))?;
        same("used_bytes", &self.catalog.used_bytes(), &self.used_bytes())
    }

    fn check_refs(&self, rng: &mut Rng) -> Checked {
        let (name, limit) = (pick(rng, &REFS), pick(rng, &[1, 9]));
        let history = self.refs.get(name).cloned().unwrap_or_default();
        same("find", &self.catalog.find(name.into()), &Ok(history.first().map(|it| it.id.clone())))?;
        same("ref_history", &self.catalog.ref_history(name.into()), &Ok(history))?;
        let after = rng.chance(0.5).then(|| pick(rng, &REFS));
        let refs = self.refs.iter().filter(|(it, _)| it.starts_with(name) && Some(it.as_str()) > after);
        let wanted = refs.take(limit).map(|(it, history)| (it.clone(), history[0].id.clone())).collect();
        same("list_refs", &self.catalog.list_refs(name.into(), after.map(str::to_owned), limit), &Ok(wanted))
    }

    fn check_attachments(&self, rng: &mut Rng) -> Checked {
        let (after, before_ms) = (key(rng.below(self.now_ms)), self.now_ms + 1 - rng.below(2));
        let wanted = self.attachments.iter().filter(|(_, (_, is_confirmed))| !is_confirmed);
        let wanted = wanted.filter(|(it, _)| **it > after && **it < key(before_ms));
        let wanted = wanted.take(2).map(|(it, _)| (it.clone(), ACTOR.to_owned())).collect();
        same("unconfirmed", &self.catalog.unconfirmed(after, before_ms, 2), &Ok(wanted))
    }
}

/// The id of the upload, or the key of the attachment, that is made at this time.
fn key(time_ms: u64) -> String {
    UploadId::new(UnixTime(time_ms), 7).to_string()
}

/// Clears the time of an object that is kept, because this time has no meaning.
fn comparable(entry: CatalogEntry) -> CatalogEntry {
    if entry.is_kept() { CatalogEntry { unused_since_ms: 0, ..entry } } else { entry }
}

fn same<T: Debug + PartialEq>(request: &str, found: &T, wanted: &T) -> Checked {
    require(found == wanted, || format!("`{request}` returns {found:?} instead of {wanted:?}"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_catalog_agrees_with_its_model() {
        for seed in 0..200 {
            assert_eq!(super::play(seed), Ok(()), "seed {seed}");
        }
    }
}
