package weir.worker;

import org.apache.flink.metrics.MetricGroup;
import org.apache.flink.metrics.groups.UnregisteredMetricsGroup;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.table.functions.FunctionContext;

/** The argument of a function's {@code open}. Metrics can be registered, but are not reported. */
final class WorkerContext extends FunctionContext {
    private final JsonNode parameters;

    WorkerContext(JsonNode parameters) {
        super(null, Thread.currentThread().getContextClassLoader(), null);
        this.parameters = parameters;
    }

    @Override
    public String getJobParameter(String key, String defaultValue) {
        return parameters.has(key) ? parameters.get(key).asText() : defaultValue;
    }

    @Override
    public MetricGroup getMetricGroup() {
        return new UnregisteredMetricsGroup();
    }
}
