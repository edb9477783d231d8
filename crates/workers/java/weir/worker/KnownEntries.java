package weir.worker;

import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.NavigableMap;
import java.util.TreeMap;
import java.util.UUID;

/**
 * The serialised entries of a view that the worker has seen, and a cache that keeps them for the next request.
 *
 * <p>An accumulator with large views has a random stamp, which is replaced whenever it is saved. A cache entry is
 * therefore valid if its stamp is presented again.
 */
final class KnownEntries {
    private static final long CACHE_BYTES_MAX = 64 << 20;
    private static final int ENTRY_OVERHEAD_BYTES = 100;
    /** For each view of the most recently saved accumulators, its known entries or null. */
    private static final Map<UUID, KnownEntries[]> CACHE = new LinkedHashMap<>();
    private static long cacheBytes;

    /** Unless the entries are complete, a key that the view does not have can map to null. */
    final NavigableMap<byte[], byte[]> values = new TreeMap<>(Arrays::compareUnsigned);
    final boolean isComplete;
    private long bytes = ENTRY_OVERHEAD_BYTES;

    KnownEntries(boolean isComplete) {
        this.isComplete = isComplete;
    }

    void put(byte[] key, byte[] value) {
        int sizeBefore = values.size();
        byte[] previous = value == null && isComplete ? values.remove(key) : values.put(key, value);
        bytes += (long) (values.size() - sizeBefore) * (ENTRY_OVERHEAD_BYTES + key.length);
        bytes += (value == null ? 0 : value.length) - (previous == null ? 0 : previous.length);
    }

    /** Removes the views with a stamp from the cache. Returns them, or null. */
    static KnownEntries[] take(UUID stamp) {
        KnownEntries[] views = CACHE.remove(stamp);
        cacheBytes -= views == null ? 0 : bytesOf(views);
        return views;
    }

    /** Adds views to the cache, and returns their new stamp. */
    static UUID keep(KnownEntries[] views) {
        UUID stamp = UUID.randomUUID();
        if (bytesOf(views) <= CACHE_BYTES_MAX) {
            CACHE.put(stamp, views);
            cacheBytes += bytesOf(views);
        }
        while (cacheBytes > CACHE_BYTES_MAX) {
            take(CACHE.keySet().iterator().next());
        }
        return stamp;
    }

    private static long bytesOf(KnownEntries[] views) {
        return Arrays.stream(views).mapToLong(view -> view == null ? 0 : view.bytes).sum();
    }
}
