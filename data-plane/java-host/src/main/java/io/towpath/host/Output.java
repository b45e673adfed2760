package io.towpath.host;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;

/** Bytes that grow. Numbers are big-endian. */
final class Output {
    private byte[] bytes = new byte[1 << 12];
    private int length;

    private int grow(int count) {
        int start = length;
        length = Math.addExact(length, count);
        if (length > bytes.length) {
            bytes = Arrays.copyOf(bytes, Math.max(length, (int) Math.min(2L * bytes.length, Integer.MAX_VALUE - 8)));
        }
        return start;
    }

    Output putByte(int value) {
        int at = grow(1);
        bytes[at] = (byte) value;
        return this;
    }

    Output putShort(int value) {
        return putByte(value >> 8).putByte(value);
    }

    Output putInt(int value) {
        int at = grow(4);
        bytes[at] = (byte) (value >> 24);
        bytes[at + 1] = (byte) (value >> 16);
        bytes[at + 2] = (byte) (value >> 8);
        bytes[at + 3] = (byte) value;
        return this;
    }

    Output putLong(long value) {
        return putInt((int) (value >> 32)).putInt((int) value);
    }

    /** The length, then the bytes. */
    Output putBytes(byte[] value) {
        putInt(value.length);
        int at = grow(value.length);
        System.arraycopy(value, 0, bytes, at, value.length);
        return this;
    }

    /** As bytes in UTF-8. */
    Output putString(String value) {
        return putBytes(value.getBytes(StandardCharsets.UTF_8));
    }

    /** Whether there is a text, then the text. */
    Output putOptionalString(String value) {
        return value == null ? putByte(0) : putByte(1).putString(value);
    }

    int length() {
        return length;
    }

    /** Discards what was put after this length. */
    void truncate(int kept) {
        length = kept;
    }

    /** What was put since the last call; valid until something is put again. */
    ByteBuffer take() {
        ByteBuffer taken = ByteBuffer.wrap(bytes, 0, length);
        length = 0;
        return taken;
    }
}
