import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.regex.Pattern;
import org.apache.flink.api.common.JobID;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.metrics.Counter;
import org.apache.flink.metrics.Metric;
import org.apache.flink.metrics.MetricConfig;
import org.apache.flink.metrics.MetricGroup;
import org.apache.flink.metrics.reporter.MetricReporter;
import org.apache.flink.metrics.reporter.MetricReporterFactory;
import org.apache.flink.runtime.minicluster.MiniCluster;
import org.apache.flink.runtime.minicluster.MiniClusterConfiguration;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.table.api.TableResult;

/**
 * Runs a Flink session cluster in this JVM, and executes the commands of flink.py, one per line of standard input. The
 * arguments are settings of the form KEY=VALUE.
 */
public final class FlinkDriver {
  private static final Pattern SET = Pattern.compile("\\s*SET '(.*)' = '(.*)'\\s*");
  private static final List<Counter> SINK_COUNTERS = new CopyOnWriteArrayList<>();

  private FlinkDriver() {}

  /** Collects the row counters that Flink keeps for its sinks, so that counting adds no work to a job. */
  public static final class SinkReporter implements MetricReporter, MetricReporterFactory {
    @Override
    public MetricReporter createMetricReporter(Properties properties) {
      return this;
    }

    @Override
    public void notifyOfAddedMetric(Metric metric, String name, MetricGroup group) {
      if (name.equals("numRecordsIn") && group.getAllVariables().getOrDefault("<operator_name>", "").endsWith("Writer")) {
        SINK_COUNTERS.add((Counter) metric);
      }
    }

    @Override
    public void notifyOfRemovedMetric(Metric metric, String name, MetricGroup group) {}

    @Override
    public void open(MetricConfig config) {}

    @Override
    public void close() {}
  }

  public static void main(String[] arguments) throws Exception {
    Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
      error.printStackTrace();
      Runtime.getRuntime().halt(1);
    });
    var settings = new Configuration();
    for (String argument : arguments) {
      String[] pair = argument.split("=", 2);
      settings.setString(pair[0], pair[1]);
    }
    var cluster = new MiniCluster(new MiniClusterConfiguration.Builder().setConfiguration(settings).setNumSlotsPerTaskManager(2).build());
    cluster.start();
    settings.setString("execution.target", "remote");
    settings.setString("rest.port", Integer.toString(cluster.getRestAddress().get().getPort()));
    var commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line = commands.readLine(); line != null; line = commands.readLine()) {
      String[] words = line.split(" ", 2);
      Object result = "";
      switch (words[0]) {
        case "gc" -> System.gc();
        case "submit" -> result = submit(settings, words[1]);
        case "await" -> result = await(cluster, JobID.fromHexString(words[1]));
        case "cancel" -> cancel(cluster, JobID.fromHexString(words[1]));
        default -> throw new IllegalArgumentException(line);
      }
      System.out.println("ok " + result);
    }
    System.exit(0);
  }

  /** Runs a script whose last statement starts a job. Semicolons may appear only between statements. */
  private static JobID submit(Configuration settings, String script) {
    SINK_COUNTERS.clear();
    var tables = TableEnvironment.create(new Configuration(settings));
    TableResult result = null;
    for (String statement : script.strip().split(";")) {
      var setting = SET.matcher(statement);
      if (setting.matches()) {
        tables.getConfig().set(setting.group(1), setting.group(2));
      } else {
        result = tables.executeSql(statement);
      }
    }
    return result.getJobClient().orElseThrow().getJobID();
  }

  /** Waits until a job has finished, and returns the number of rows that its sink has received. */
  private static long await(MiniCluster cluster, JobID job) throws Exception {
    cluster.requestJobResult(job).get().toJobExecutionResult(FlinkDriver.class.getClassLoader());
    return SINK_COUNTERS.stream().mapToLong(Counter::getCount).sum();
  }

  private static void cancel(MiniCluster cluster, JobID job) throws Exception {
    if (cluster.getJobStatus(job).get().isTerminalState()) {
      // This throws the job's failure.
      await(cluster, job);
    }
    cluster.cancelJob(job).get();
    cluster.requestJobResult(job).get();
  }
}
