//! Tests the parts of Flink's function API beyond plain calls.

use weir_integration_tests::cluster::Cluster;
use weir_testkit::functions::{build_jar, flink_lib};

use super::queries::table;
use super::rows;

const SOURCE: &str = r#"
    import java.util.*;
    import java.util.concurrent.*;
    import org.apache.flink.table.annotation.*;
    import org.apache.flink.table.functions.*;
    public class Api {
        /** Fails on the first attempt for each argument, and completes later rows sooner. */
        public static class Flaky extends AsyncScalarFunction {
            private final Set<Long> seen = new HashSet<>();
            public void eval(CompletableFuture<Long> result, Long n) {
                if (seen.add(n)) result.completeExceptionally(new IllegalStateException("first attempt"));
                else result.completeOnTimeout(-n, 30 - n, TimeUnit.MILLISECONDS);
            }
        }
        public static class Buffered extends TableFunction<Long> {
            private long sum;
            public void eval(Long n) { sum += n; }
            public void finish() { collect(sum); }
        }
        /** A sum, plus 1,000 for each merge. */
        public static class Merging extends AggregateFunction<Long, long[]> {
            public long[] createAccumulator() { return new long[1]; }
            public void accumulate(long[] sum, Long n) { sum[0] += n; }
            public void merge(long[] sum, Iterable<long[]> others) { others.forEach(other -> sum[0] += other[0] + 1000); }
            public Long getValue(long[] sum) { return sum[0]; }
        }
        public static class Wrap extends ScalarFunction {
            public @DataTypeHint(value = "RAW", bridgedTo = BitSet.class) BitSet eval(Long n) { return BitSet.valueOf(new long[] {n}); }
        }
        public static class Bits extends ScalarFunction {
            public int eval(@DataTypeHint(value = "RAW", bridgedTo = BitSet.class) BitSet bits) { return bits.cardinality(); }
        }
        public static class Most extends ScalarFunction {
            public int eval(@DataTypeHint("MULTISET<BIGINT>") Map<Long, Integer> counts) { return Collections.max(counts.values()); }
        }
        public static class Joined extends ScalarFunction {
            public String eval(String separator, Long... parts) { return Arrays.toString(parts).replace(", ", separator); }
        }
        public static class Padded extends ScalarFunction {
            public String eval(
                    @ArgumentHint(name = "text", type = @DataTypeHint("STRING")) String text,
                    @ArgumentHint(name = "prefix", type = @DataTypeHint("STRING"), isOptional = true) String prefix,
                    @ArgumentHint(name = "suffix", type = @DataTypeHint("STRING"), isOptional = true) String suffix) {
                return prefix + text + suffix;
            }
        }
    }"#;

#[test]
fn functions_can_be_asynchronous_finish_and_take_every_form_of_argument() {
    if flink_lib().is_none() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let jar = build_jar(directory.path(), &[("Api.java", SOURCE)]).unwrap();
    let cluster = Cluster::start(1, 1);
    let functions = ["Flaky", "Buffered", "Wrap", "Bits", "Most", "Joined", "Padded", "Merging"]
        .map(|class| format!("CREATE TEMPORARY FUNCTION {class} AS 'Api${class}';"));
    let declarations = format!("{} ADD JAR '{}'; {}", table(&cluster), jar.display(), functions.concat());
    for (query, expected) in [
        ("SELECT s, flaky(s), bits(wrap(s)) FROM t", "1,-1,1 11,-11,3 2,-2,1 3,-3,2 30,-30,4"),
        ("SELECT s, total FROM t, LATERAL TABLE(buffered(s)) AS b(total)", "30,47"),
        ("SELECT s, total FROM (SELECT * FROM t WHERE s < 0), LATERAL TABLE(buffered(s)) AS b(total)", ""),
        ("SELECT merging(s) FROM t GROUP BY HOP(ts, INTERVAL '10' SECOND, INTERVAL '20' SECOND)", "1017 11 30 30 6"),
        (
            "SELECT most(COLLECT(n)), joined('/', MIN(s), MAX(s)), padded(suffix => '!', text => k) FROM t GROUP BY k",
            "1,[1/30],nulla! 2,[3/11],nullb!",
        ),
    ] {
        assert_eq!(rows(&cluster, &format!("{declarations}{query}")), expected, "{query}");
    }
    let script =
        format!("{declarations} SET 'table.exec.async-scalar.retry-strategy' = 'NO_RETRY'; SELECT flaky(s) FROM t");
    let ran = cluster.weir(&["sql", "-e", &script]);
    assert!(ran.code != 0 && ran.stderr.contains("first attempt"), "{ran:?}");
}
