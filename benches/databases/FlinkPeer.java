import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.table.api.TableResult;
import org.apache.flink.table.functions.ScalarFunction;

/** Runs the script on standard input in a local Flink. The argument says whether its job is bounded or unbounded. */
public final class FlinkPeer {
  private FlinkPeer() {}

  /** A filter that counts rows and accepts them all. */
  public static final class Counted extends ScalarFunction {
    private static final long serialVersionUID = 1;

    public boolean eval(Long id) {
      RowMeter.count();
      return true;
    }
  }

  public static void main(String[] arguments) throws IOException {
    var settings =
        Map.of(
            "parallelism.default", "1",
            "pipeline.object-reuse", "true",
            "execution.checkpointing.interval", "10s",
            "execution.checkpointing.dir", Files.createTempDirectory("checkpoints").toUri().toString(),
            "restart-strategy.type", "none",
            "rest.address", "127.0.0.1",
            "rest.bind-address", "127.0.0.1",
            "jobmanager.bind-host", "127.0.0.1",
            "taskmanager.bind-host", "127.0.0.1");
    var tables = TableEnvironment.create(Configuration.fromMap(settings));
    tables.createTemporarySystemFunction("counted", Counted.class);
    TableResult result = null;
    for (String statement : new String(System.in.readAllBytes(), StandardCharsets.UTF_8).split(";")) {
      result = tables.executeSql(statement);
    }
    var job = result.getJobClient().orElseThrow().getJobExecutionResult();
    RowMeter.report(arguments[0].equals("bounded") ? job : CompletableFuture.anyOf(job, RowMeter.DONE));
  }
}
