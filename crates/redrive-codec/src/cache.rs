//! A bounded cache of recently used schemas.

use std::hash::Hash;
use std::mem;
use std::sync::Arc;

use hashbrown::HashMap;

use crate::schema::CompiledSchema;

/// The capacity of one generation: 4,096 small schemas, or 8 MiB of schema text. A pipeline with
/// `sources` needs up to two entries per topic.
const GENERATION: usize = 8 << 20;
const LEAST_WEIGHT: usize = GENERATION / 4_096;

/// When the young generation is full, it replaces the old one. A hit in the old generation promotes
/// the entry, and a hit in the young one writes nothing.
#[derive(Clone, Debug)]
pub(super) struct Cache<K> {
    young: HashMap<K, Arc<CompiledSchema>>,
    old: HashMap<K, Arc<CompiledSchema>>,
    weight: usize,
}

impl<K> Default for Cache<K> {
    fn default() -> Self {
        Self {
            young: HashMap::new(),
            old: HashMap::new(),
            weight: 0,
        }
    }
}

impl<K: Eq + Hash> Cache<K> {
    pub(super) fn find(&mut self, name: K) -> Option<Arc<CompiledSchema>> {
        if let Some(schema) = self.young.get(&name) {
            return Some(Arc::clone(schema));
        }
        self.old
            .remove(&name)
            .inspect(|schema| self.keep(name, Arc::clone(schema)))
    }

    pub(super) fn keep(&mut self, name: K, schema: Arc<CompiledSchema>) {
        if self.weight >= GENERATION {
            self.old = mem::take(&mut self.young);
            self.weight = 0;
        }
        self.weight = self.weight.saturating_add(schema.size.max(LEAST_WEIGHT));
        self.young.insert(name, schema);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::SchemaName;
    use crate::schema::SchemaKind;

    #[test]
    fn used_entries_stay_and_the_cache_is_bounded_by_count_and_size() {
        for (size, most) in [(10, 8_192), (1 << 20, 16)] {
            let mut cache = Cache::default();
            for id in 0..10_000 {
                cache.keep(
                    SchemaName::Id(id),
                    Arc::new(CompiledSchema {
                        id: None,
                        encryption_rule: None,
                        size,
                        kind: SchemaKind::Unusable(String::new()),
                    }),
                );
                assert!(cache.find(SchemaName::Id(0)).is_some());
                assert!(cache.young.len() + cache.old.len() <= most);
            }
            assert!(cache.find(SchemaName::Id(1)).is_none());
        }
    }
}
