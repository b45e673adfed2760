package io.towpath.host;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;

/**
 * One connection from the worker: frames of a length, a type and a content. Read by one thread, written by any.
 */
final class Connection implements AutoCloseable {
    /** A JSON object, whose member "type" names the message. */
    static final byte JSON = 'J';
    /** Records, in the form of {@link RecordWriter}. */
    static final byte RECORDS = 'R';

    static final ObjectMapper MAPPER = new ObjectMapper();

    /** Larger ones are no frames of ours. */
    private static final int MAX_FRAME_BYTES = 1 << 30;
    private static final int HEADER_BYTES = 5;

    /** What was received. */
    record Frame(byte type, byte[] content) {
        JsonNode json() throws IOException {
            if (type != JSON) {
                throw new IOException("a JSON message was expected, but the frame is of type " + type);
            }
            return MAPPER.readTree(content);
        }
    }

    private final SocketChannel channel;
    private final ByteBuffer received = ByteBuffer.allocateDirect(1 << 16).flip();
    private volatile boolean isBroken;

    Connection(SocketChannel channel) {
        this.channel = channel;
    }

    /** Tells an `IOException` of this connection from one that a plugin has thrown. */
    boolean isBroken() {
        return isBroken;
    }

    /** @return the next frame, or null when the worker has closed the connection. */
    Frame read() throws IOException {
        try {
            return readFrame();
        } catch (IOException e) {
            isBroken = true;
            throw e;
        }
    }

    private Frame readFrame() throws IOException {
        byte[] header = new byte[HEADER_BYTES];
        if (!fill(header, true)) {
            return null;
        }
        ByteBuffer parts = ByteBuffer.wrap(header);
        int length = parts.getInt();
        if (length < 0 || length > MAX_FRAME_BYTES) {
            throw new IOException("a frame of " + Integer.toUnsignedString(length) + " bytes is too long");
        }
        byte[] content = new byte[length];
        fill(content, false);
        return new Frame(parts.get(), content);
    }

    private boolean fill(byte[] target, boolean mayEnd) throws IOException {
        int filled = 0;
        while (filled < target.length) {
            if (!received.hasRemaining()) {
                received.clear();
                int count = channel.read(received);
                received.flip();
                if (count < 0) {
                    if (mayEnd && filled == 0) {
                        return false;
                    }
                    throw new EOFException("the connection ended within a frame");
                }
            }
            int count = Math.min(received.remaining(), target.length - filled);
            received.get(target, filled, count);
            filled += count;
        }
        return true;
    }

    /** A message without further members. */
    static ObjectNode message(String type) {
        return MAPPER.createObjectNode().put("type", type);
    }

    void send(ObjectNode message) throws IOException {
        byte[] text = MAPPER.writeValueAsBytes(message);
        ByteBuffer frame = ByteBuffer.allocate(HEADER_BYTES + text.length);
        write(frame.putInt(text.length).put(JSON).put(text).flip());
    }

    void sendRecords(ByteBuffer[] parts) throws IOException {
        int length = 0;
        for (ByteBuffer part : parts) {
            length = Math.addExact(length, part.remaining());
        }
        synchronized (this) {
            write(ByteBuffer.allocate(HEADER_BYTES).putInt(length).put(RECORDS).flip());
            for (ByteBuffer part : parts) {
                write(part);
            }
        }
    }

    private synchronized void write(ByteBuffer bytes) throws IOException {
        // A plugin may leave its thread interrupted, and a write by such a thread would close the channel.
        boolean wasInterrupted = Thread.interrupted();
        try {
            while (bytes.hasRemaining()) {
                channel.write(bytes);
            }
        } catch (IOException e) {
            isBroken = true;
            throw e;
        } finally {
            if (wasInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    @Override
    public void close() throws IOException {
        channel.close();
    }
}
