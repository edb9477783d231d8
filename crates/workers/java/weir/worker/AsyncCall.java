package weir.worker;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.IntFunction;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;

/**
 * The call of an asynchronous scalar function. As in Flink, only the worker's own thread calls {@code eval}. While a request
 * waits for its calls, those of the following requests for the same function begin, because a live stream has small batches.
 */
final class AsyncCall extends Call {
    private static final long POLL_MILLIS = 5;

    private final int concurrency;
    private final int retries;
    private final long timeoutNanos;
    private final long retryDelayMillis;
    private final BlockingQueue<Runnable> steps = new LinkedBlockingQueue<>();
    /** The requests whose calls may have begun, in the order in which they are answered. */
    private final Queue<Batch> batches = new ArrayDeque<>();
    private int callsInProgress;

    AsyncCall(Signature signature, WireType resultType, Channel channel, JsonNode options) {
        super(signature, resultType, channel);
        concurrency = options.get("concurrency").asInt();
        // Despite the name of its option, Flink does not count the first attempt.
        retries = options.get("retries").asBoolean() ? options.get("attempts").asInt() : 0;
        timeoutNanos = TimeUnit.MILLISECONDS.toNanos(options.get("timeout_ms").asLong());
        retryDelayMillis = options.get("retry_delay_ms").asLong();
    }

    @Override
    void apply(JsonNode header, ColumnReader request, ColumnWriter response) throws Throwable {
        if (batches.isEmpty()) {
            batches.add(new Batch(header, request));
        }
        Batch batch = batches.element();
        while (batch.failure == null && batch.completed < batch.results.length) {
            Channel.Request next = channel.lookAhead(batches.size() - 1);
            if (next != null && isForSameCall(next.header(), header)) {
                batches.add(new Batch(next.header(), new ColumnReader(next.body())));
            }
            batches.forEach(Batch::startCalls);
            Runnable step = steps.poll(POLL_MILLIS, TimeUnit.MILLISECONDS);
            if (step != null) {
                step.run();
            }
            // Every call has a timeout of its own.
            channel.markProgress();
        }
        batches.remove();
        if (batch.failure != null) {
            throw batch.failure;
        }
        response.column(resultType, batch.results);
    }

    private static boolean isForSameCall(JsonNode next, JsonNode current) {
        return next.get("request").equals(current.get("request")) && next.get("id").equals(current.get("id"));
    }

    /** The calls of one request. */
    private final class Batch {
        private final IntFunction<?>[] columns;
        private final Object[] results;
        private int started;
        private int completed;
        private Throwable failure;

        Batch(JsonNode header, ColumnReader request) {
            columns = readArguments(request);
            results = new Object[header.get("rows").asInt()];
        }

        void startCalls() {
            while (failure == null && started < results.length && callsInProgress < concurrency) {
                callsInProgress++;
                attempt(started++, 0, System.nanoTime());
            }
        }

        private void attempt(int row, int failures, long startNanos) {
            CompletableFuture<Object> future = new CompletableFuture<>();
            try {
                Object[] arguments = new Object[columns.length + 1];
                arguments[0] = future;
                fillArguments(columns, row, arguments);
                method.invoke(arguments);
            } catch (Throwable error) {
                future.completeExceptionally(error);
            }
            future.orTimeout(timeoutNanos - (System.nanoTime() - startNanos), TimeUnit.NANOSECONDS)
                    .whenComplete((result, error) -> steps.add(() -> {
                        boolean hasTime = System.nanoTime() - startNanos < timeoutNanos;
                        if (error instanceof Exception && !(error instanceof UsageException) && failures < retries && hasTime) {
                            CompletableFuture.delayedExecutor(retryDelayMillis, TimeUnit.MILLISECONDS, Runnable::run)
                                    .execute(() -> steps.add(() -> attempt(row, failures + 1, startNanos)));
                        } else if (error instanceof TimeoutException && !hasTime) {
                            end(row, null, new TimeoutException("the call exceeded 'table.exec.async-scalar.timeout'"));
                        } else {
                            end(row, result, error);
                        }
                    }));
        }

        private void end(int row, Object result, Throwable error) {
            callsInProgress--;
            completed++;
            try {
                if (error != null) {
                    throw error;
                }
                results[row] = resultConverter.fromResult(result);
            } catch (Throwable thrown) {
                failure = failure == null ? thrown : failure;
            }
        }
    }
}
