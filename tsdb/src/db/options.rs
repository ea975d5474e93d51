//! RocksDB's options: what each family needs, and shares of one memory budget.

use crate::keys::Family;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ChecksumType, ColumnFamilyDescriptor, DBCompressionType, LogLevel, LruCacheOptions,
    Options, WriteBufferManager, WriteOptions,
};
use std::sync::LazyLock;

const MEMTABLE_BYTES_MIN: usize = 1 << 20;
const MEMTABLE_BYTES_MAX: usize = 16 << 20;
const CACHE_BYTES_MIN: usize = 4 << 20;
/// The cache is divided into up to 64 parts of at least this size, because it never keeps a block that exceeds a part.
const CACHE_PART_BYTES_MIN: usize = 16 << 20;
const FILE_BYTES: u64 = 256 << 20;
/// Input of one compaction job. It bounds the free space that a compaction needs.
pub(super) const COMPACTION_BYTES: u64 = 2 * FILE_BYTES;
/// Size from which RocksDB replaces its log of file changes, which grows with every checkpoint.
const MANIFEST_BYTES: usize = 1 << 20;

/// Options of every family.
pub(super) struct FamilyOptions {
    families: Vec<(Family, Options)>,
    cache: Cache,
    memtables: WriteBufferManager,
    memtable_bytes_max: usize,
}

impl FamilyOptions {
    /// Half of `memory_bytes` caches blocks, a quarter bounds all memtables together; a sixteenth each caches matchers, labels and slices;
    /// the rest is left for indexes and scans. Families with a damaged file are not compacted.
    pub(super) fn new(memory_bytes: usize, is_damaged: impl Fn(Family) -> bool) -> Self {
        let (mut cache_options, cache_bytes) = (LruCacheOptions::default(), (memory_bytes / 2).max(CACHE_BYTES_MIN));
        cache_options.set_capacity(cache_bytes);
        cache_options.set_num_shard_bits((cache_bytes / CACHE_PART_BYTES_MIN).clamp(1, 64).ilog2().cast_signed());
        let cache = Cache::new_lru_cache_opts(&cache_options);
        let memtable = (memory_bytes / 32).clamp(MEMTABLE_BYTES_MIN, MEMTABLE_BYTES_MAX);
        let memtable_bytes_max = (memory_bytes / 4).max(4 * MEMTABLE_BYTES_MIN);
        let options_of = |family| {
            let mut options = family_options(family, &cache, memtable);
            options.set_disable_auto_compactions(is_damaged(family));
            (family, options)
        };
        Self {
            families: Family::ALL.into_iter().map(options_of).collect(),
            cache,
            memtables: WriteBufferManager::new_write_buffer_manager(memtable_bytes_max, false),
            memtable_bytes_max,
        }
    }

    /// Bytes that blocks in the cache and memtables take now.
    pub(super) fn memory_used(&self) -> usize {
        self.cache.get_usage() + self.memtables.get_usage()
    }

    pub(super) fn database_options(&self) -> Result<Options, rocksdb::Error> {
        database_options(&self.memtables, self.memtable_bytes_max)
    }

    pub(super) fn descriptors(&self) -> impl Iterator<Item = ColumnFamilyDescriptor> {
        self.families.iter().map(|(family, options)| ColumnFamilyDescriptor::new(family.name(), options.clone()))
    }
}

/// Returns the options of a file that is written outside of the database and then ingested. They refer to no database, so a writer can
/// be kept between calls.
pub(crate) fn file_options(family: Family) -> &'static Options {
    static OPTIONS: LazyLock<Vec<(Family, Options)>> = LazyLock::new(|| {
        let unused = Cache::new_lru_cache(0);
        Family::ALL.into_iter().map(|family| (family, family_options(family, &unused, MEMTABLE_BYTES_MIN))).collect()
    });
    OPTIONS.iter().find(|(of, _)| *of == family).map(|(_, options)| options).expect("every family has its options")
}

fn family_options(family: Family, cache: &Cache, memtable: usize) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table.set_checksum_type(ChecksumType::XXH3);
    table.set_format_version(5);
    match family {
        // A group is up to 16 KiB; postings tell where samples are, so a read always hits and filters would be waste.
        Family::Chunk | Family::Index | Family::Head => table.set_block_size(32 << 10),
        Family::Series => table.set_block_size(16 << 10),
        // Returning series are rare: most lookups are for new ones and must not touch the disk.
        Family::Fpr => {
            table.set_ribbon_filter(10.0);
            // The whole filter of a file takes a byte for each series, and would be read again for each lookup once it exceeds the cache.
            table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
            table.set_partition_filters(true);
        }
        Family::Meta => {}
    }
    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    options.set_write_buffer_size(memtable);
    options.set_max_write_buffer_number(2);
    options.set_target_file_size_base(FILE_BYTES);
    options.set_max_compaction_bytes(COMPACTION_BYTES);
    options.set_compression_type(match family {
        // Hashes do not shrink, what is around them does.
        Family::Series | Family::Fpr => DBCompressionType::Zstd,
        Family::Meta => DBCompressionType::Lz4,
        Family::Chunk | Family::Index | Family::Head => DBCompressionType::None,
    });
    options
}

fn database_options(memtables: &WriteBufferManager, memtable_bytes_max: usize) -> Result<Options, rocksdb::Error> {
    // RocksDB would preallocate up to 70 MiB for each write-ahead log, which rarely holds one.
    let mut options = Options::default().get_options_from_string("allow_fallocate=false")?;
    options.set_max_manifest_file_size(MANIFEST_BYTES);
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_paranoid_checks(true);
    options.set_avoid_unnecessary_blocking_io(true);
    options.set_write_buffer_manager(memtables);
    options.set_max_total_wal_size(memtable_bytes_max as u64);
    options.set_max_background_jobs(2);
    let descriptors = model::descriptors::DescriptorBudget::of(rustix::process::getrlimit(rustix::process::Resource::Nofile).current);
    options.set_max_open_files(descriptors.chunk_files.into());
    // A start is not to wait for sixteen threads of each family to begin and end, nor for counts of entries that compactions find anyway.
    options.set_max_file_opening_threads(1);
    options.set_skip_stats_update_on_db_open(true);
    options.set_bytes_per_sync(1 << 20);
    // What it tells of every flush and compaction would be a hundredth of a small node's data.
    // RocksDB logs a warning about prefetching for every file that it opens.
    options.set_log_level(LogLevel::Error);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    Ok(options)
}

/// Options of a write that is durable when it returns, with everything written before it.
pub(super) fn synced() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(true);
    options
}

#[cfg(test)]
mod tests {
    use super::*;
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

    #[test]
    fn a_lookup_of_a_new_series_reads_little_even_if_the_filter_exceeds_the_cache() {
        let (dir, cache) = (tempfile::tempdir().unwrap(), Cache::new_lru_cache(16 << 10));
        let mut options = family_options(Family::Fpr, &cache, MEMTABLE_BYTES_MAX);
        options.create_if_missing(true);
        let db = rocksdb::DB::open(&options, dir.path()).unwrap();
        let mut batch = rocksdb::WriteBatch::default();
        (0..100_000_u32).for_each(|number| batch.put((2 * number).to_be_bytes(), []));
        db.write(batch).unwrap();
        db.compact_range(None::<[u8; 0]>, None::<[u8; 0]>);
        // Files of level 0 have their filters pinned.
        drop(db);
        let db = rocksdb::DB::open(&options, dir.path()).unwrap();
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut reads = PerfContext::default();
        reads.reset();
        assert!((0..100_u32).all(|number| db.get((2_000 * number + 1).to_be_bytes()).unwrap().is_none()));
        assert!(reads.metric(PerfMetric::BlockReadByte) < 100 * (16 << 10), "{}", reads.metric(PerfMetric::BlockReadByte));
    }
}
