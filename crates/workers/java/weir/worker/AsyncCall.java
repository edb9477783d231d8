package weir.worker;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.IntFunction;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;

/** The call of an asynchronous scalar function. As in Flink, only the worker's own thread calls {@code eval}. */
final class AsyncCall extends Call {
    private final int concurrency;
    private final int attempts;
    private final long timeoutNanos;
    private final long retryDelayMillis;

    /** A step that the worker's thread takes when a future has completed or a delay has passed. */
    private interface Step {
        void run() throws Throwable;
    }

    AsyncCall(Signature signature, WireType resultType, Channel channel, JsonNode options) {
        super(signature, resultType, channel);
        concurrency = options.get("concurrency").asInt();
        attempts = options.get("retries").asBoolean() ? options.get("attempts").asInt() : 1;
        timeoutNanos = TimeUnit.MILLISECONDS.toNanos(options.get("timeout_ms").asLong());
        retryDelayMillis = options.get("retry_delay_ms").asLong();
    }

    @Override
    void apply(JsonNode header, ColumnReader request, ColumnWriter response) throws Throwable {
        response.column(resultType, new Batch(readArguments(request), header.get("rows").asInt()).evaluate());
    }

    /** The calls of one request. Those that are still in progress after a failure have no effect on later requests. */
    private final class Batch {
        private final BlockingQueue<Step> steps = new LinkedBlockingQueue<>();
        private final IntFunction<?>[] columns;
        private final Object[] results;
        private int completed;

        Batch(IntFunction<?>[] columns, int rows) {
            this.columns = columns;
            results = new Object[rows];
        }

        Object[] evaluate() throws Throwable {
            int started = 0;
            while (completed < results.length) {
                if (started < results.length && started - completed < concurrency) {
                    attempt(started++, 1, System.nanoTime());
                } else {
                    steps.take().run();
                    channel.markProgress();
                }
            }
            return results;
        }

        private void attempt(int row, int number, long startNanos) throws Throwable {
            CompletableFuture<Object> future = new CompletableFuture<>();
            Object[] arguments = new Object[columns.length + 1];
            arguments[0] = future;
            fillArguments(columns, row, arguments);
            try {
                method.invoke(arguments);
            } catch (UsageException error) {
                throw error;
            } catch (Exception error) {
                future.completeExceptionally(error);
            }
            future.orTimeout(timeoutNanos - (System.nanoTime() - startNanos), TimeUnit.NANOSECONDS)
                    .whenComplete((result, error) -> steps.add(() -> {
                        if (error == null) {
                            results[row] = resultConverter.fromResult(result);
                            completed++;
                        } else if (number < attempts && System.nanoTime() - startNanos < timeoutNanos) {
                            CompletableFuture.delayedExecutor(retryDelayMillis, TimeUnit.MILLISECONDS, Runnable::run)
                                    .execute(() -> steps.add(() -> attempt(row, number + 1, startNanos)));
                        } else {
                            throw error;
                        }
                    }));
        }
    }
}
