import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;

/** Counts a peer's rows, and separates the CPU time before the first row from the rest. */
final class RowMeter {
  /** Completes when the expected rows have arrived, or when the peer fails. */
  static final CompletableFuture<Void> DONE = new CompletableFuture<>();

  private static final long EXPECTED = Long.getLong("rows");
  private static final AtomicLong ROWS = new AtomicLong();
  private static volatile double startup;

  private RowMeter() {}

  static void count() {
    long rows = ROWS.incrementAndGet();
    if (rows == 1) {
      startup = cpuSeconds();
    }
    if (rows == EXPECTED) {
      DONE.complete(null);
    }
  }

  /** Waits for {@code end}, prints the rows, their CPU seconds and those of the startup, and ends the process. */
  static void report(CompletableFuture<?> end) {
    Throwable failure = end.handle((result, error) -> error).join();
    if (failure != null) {
      failure.printStackTrace();
    }
    System.out.println(ROWS.get() + " " + (cpuSeconds() - startup) + " " + startup);
    Runtime.getRuntime().halt(failure == null ? 0 : 1);
  }

  private static double cpuSeconds() {
    return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toMillis() / 1e3;
  }
}
