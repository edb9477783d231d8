import org.apache.flink.table.functions.ScalarFunction;

/** The Java function of the benchmark. */
public class Label extends ScalarFunction {
    public String eval(Long id, String url) {
        return url.substring(url.lastIndexOf('/') + 1) + "-" + id % 1000;
    }
}
