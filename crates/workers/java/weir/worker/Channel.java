package weir.worker;

import java.io.BufferedInputStream;
import java.io.BufferedOutputStream;
import java.io.DataInputStream;
import java.io.EOFException;
import java.io.FileDescriptor;
import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.lang.reflect.Field;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.LinkedList;
import java.util.Map;
import java.util.Timer;
import java.util.TimerTask;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.ObjectMapper;

/** Reads and writes the frames of the worker protocol, and reports the progress of long requests. */
final class Channel {
    private static final int REQUEST_DESCRIPTOR = 3;
    private static final int RESPONSE_DESCRIPTOR = 4;
    private static final int LENGTHS_BYTES = 8;
    private static final long PROGRESS_MILLIS = 250;
    private static final byte[] DONE = "{\"response\":\"done\"}".getBytes(StandardCharsets.UTF_8);

    record Request(JsonNode header, ByteBuffer body) {}

    private final ObjectMapper json = new ObjectMapper();
    private final AtomicBoolean hasProgressed = new AtomicBoolean();
    /** The requests that have arrived while the worker waited for an answer, or that it has looked ahead at. */
    private final LinkedList<Request> deferred = new LinkedList<>();
    private final DataInputStream requests;
    private final OutputStream responses;

    Channel() throws ReflectiveOperationException {
        requests = new DataInputStream(new BufferedInputStream(new FileInputStream(descriptor(REQUEST_DESCRIPTOR))));
        responses = new BufferedOutputStream(new FileOutputStream(descriptor(RESPONSE_DESCRIPTOR)));
        TimerTask report = new TimerTask() {
            @Override
            public void run() {
                try {
                    if (hasProgressed.getAndSet(false)) {
                        send(Map.of("response", "progress"));
                    }
                } catch (IOException error) {
                    throw new UncheckedIOException(error);
                }
            }
        };
        new Timer("progress", true).schedule(report, PROGRESS_MILLIS, PROGRESS_MILLIS);
    }

    /** Returns the next request, or null at the end of the pipe. */
    Request receive() throws IOException {
        return deferred.isEmpty() ? read() : deferred.remove();
    }

    /** Returns the request that follows {@code skipped} others, or null if it has not arrived. It is still received later. */
    Request lookAhead(int skipped) throws IOException {
        if (deferred.size() == skipped && requests.available() > 0) {
            deferred.add(read());
        }
        return skipped < deferred.size() ? deferred.get(skipped) : null;
    }

    /** Asks for entries of a view, and returns the server's answer. */
    Request ask(String header, ByteBuffer body) throws IOException {
        write(header.getBytes(StandardCharsets.UTF_8), body);
        for (Request frame = read(); frame != null; frame = read()) {
            if (frame.header().get("request").asText().equals("entries")) {
                return frame;
            }
            deferred.add(frame);
        }
        throw new EOFException("the server has closed the pipe");
    }

    private Request read() throws IOException {
        ByteBuffer lengths = ByteBuffer.allocate(LENGTHS_BYTES).order(ByteOrder.LITTLE_ENDIAN);
        if (requests.readNBytes(lengths.array(), 0, LENGTHS_BYTES) < LENGTHS_BYTES) {
            return null;
        }
        byte[] header = new byte[lengths.getInt()];
        byte[] body = new byte[lengths.getInt()];
        requests.readFully(header);
        requests.readFully(body);
        return new Request(json.readTree(header), ByteBuffer.wrap(body).order(ByteOrder.LITTLE_ENDIAN));
    }

    void send(Map<String, ?> header) throws IOException {
        // Encoding a string replaces unpaired surrogates, which the server would reject.
        write(json.writeValueAsString(header).getBytes(StandardCharsets.UTF_8), ByteBuffer.allocate(0));
    }

    void sendResults(ByteBuffer body) throws IOException {
        write(DONE, body);
    }

    /** Notes that a call has returned, which restarts the server's timeout. */
    void markProgress() {
        hasProgressed.setOpaque(true);
    }

    private synchronized void write(byte[] header, ByteBuffer body) throws IOException {
        ByteBuffer start = ByteBuffer.allocate(LENGTHS_BYTES + header.length).order(ByteOrder.LITTLE_ENDIAN);
        responses.write(start.putInt(header.length).putInt(body.limit()).put(header).array());
        responses.write(body.array(), 0, body.limit());
        responses.flush();
    }

    /** Wraps an inherited descriptor. Opening /dev/fd instead would fail if the server is another user. */
    private static FileDescriptor descriptor(int number) throws ReflectiveOperationException {
        FileDescriptor descriptor = new FileDescriptor();
        Field field = FileDescriptor.class.getDeclaredField("fd");
        field.setAccessible(true);
        field.setInt(descriptor, number);
        return descriptor;
    }
}
