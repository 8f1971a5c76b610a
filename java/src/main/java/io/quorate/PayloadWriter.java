package io.quorate;

import java.lang.reflect.Array;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.time.LocalDate;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.time.temporal.ChronoUnit;
import java.util.Arrays;
import java.util.Collection;
import java.util.Map;
import java.util.UUID;

/** Encodes values as MessagePack. The hexadecimal constants are the type codes of its specification. */
final class PayloadWriter {
    private static final int INITIAL_BYTES = 64;
    private static final int HEADER_BYTES_MAX = 9;
    private static final int ERROR_PATH_DEPTH_MAX = 10;

    private ByteBuffer out = ByteBuffer.allocate(INITIAL_BYTES);

    byte[] toBytes() {
        return Arrays.copyOf(out.array(), out.position());
    }

    /** Appends a value. If it throws {@link PayloadException}, each enclosing container adds its key or index. */
    void write(Object value, int depth) {
        if (value == null) {
            head(0xc0);
        } else if (value instanceof String text) {
            text(text);
        } else if (fitsLong(value)) {
            integer(((Number) value).longValue());
        } else if (value instanceof Boolean flag) {
            head(flag ? 0xc3 : 0xc2);
        } else if (value instanceof Double || value instanceof Float) {
            head(0xcb).putDouble(((Number) value).doubleValue());
        } else if (value instanceof byte[] bytes) {
            lengthHeader(bytes.length, 0xc4, 0xc5, 0xc6);
            raw(bytes);
        } else if (value instanceof CharSequence) {
            text(value.toString());
        } else if (!scalar(value)) {
            if (depth >= Payload.DEPTH_MAX) {
                throw new PayloadException(
                        "nested deeper than " + Payload.DEPTH_MAX + " (or it contains itself); flatten it");
            }
            container(value, depth);
        }
    }

    /** Returns whether the value has one of the primitive integer types. */
    private static boolean fitsLong(Object value) {
        return value instanceof Long || value instanceof Integer || value instanceof Short || value instanceof Byte;
    }

    /** Writes a big integer or a value of an extension type. Returns false, and writes nothing, for other values. */
    private boolean scalar(Object value) {
        if (value instanceof BigInteger big) {
            if (big.bitLength() > 64 || (big.signum() < 0 && big.bitLength() > 63)) {
                throw new PayloadException("an integer of more than 64 bits; send it as text or BigDecimal");
            }
            if (big.bitLength() == 64) {
                head(0xcf).putLong(big.longValue());
            } else {
                integer(big.longValue());
            }
        } else if (value instanceof BigDecimal decimal) {
            extension(Payload.DECIMAL, decimal.toString().getBytes(StandardCharsets.US_ASCII));
        } else if (value instanceof UUID uuid) {
            byte[] bytes = ByteBuffer.allocate(16)
                    .putLong(uuid.getMostSignificantBits())
                    .putLong(uuid.getLeastSignificantBits())
                    .array();
            extension(Payload.UUID, bytes);
        } else if (value instanceof LocalDate day) {
            extension(Payload.DATE, day.toString().getBytes(StandardCharsets.US_ASCII));
        } else if (value instanceof OffsetDateTime dateTime) {
            dateTime(dateTime);
        } else if (value instanceof ZonedDateTime dateTime) {
            dateTime(dateTime.toOffsetDateTime());
        } else if (value instanceof Instant dateTime) {
            dateTime(dateTime.atOffset(ZoneOffset.UTC));
        } else {
            return false;
        }
        return true;
    }

    private void container(Object value, int depth) {
        if (value instanceof Map<?, ?> map) {
            lengthHeader(map.size(), 0x80, 0xde, 0xdf);
            for (Map.Entry<?, ?> entry : map.entrySet()) {
                Object key = entry.getKey();
                if (!(key instanceof CharSequence || key instanceof BigInteger || fitsLong(key))) {
                    String kind = key == null ? "null" : key.getClass().getName();
                    throw new PayloadException("a key of the map is a " + kind + "; use text or whole numbers");
                }
                write(key, depth + 1);
                item(entry.getValue(), key, depth);
            }
        } else if (value instanceof Collection<?> items) {
            lengthHeader(items.size(), 0x90, 0xdc, 0xdd);
            int index = 0;
            for (Object item : items) {
                item(item, index++, depth);
            }
        } else if (value.getClass().isArray()) {
            int length = Array.getLength(value);
            lengthHeader(length, 0x90, 0xdc, 0xdd);
            for (int index = 0; index < length; index++) {
                item(Array.get(value, index), index, depth);
            }
        } else {
            throw new PayloadException("a " + value.getClass().getName() + " cannot be sent; convert it first");
        }
    }

    /** Writes one item of a container, and adds its key or index to the message of any error. */
    private void item(Object value, Object keyOrIndex, int depth) {
        try {
            write(value, depth + 1);
        } catch (PayloadException error) {
            if (depth >= ERROR_PATH_DEPTH_MAX) {
                throw error;
            }
            throw new PayloadException("at " + keyOrIndex + ": " + error.getMessage());
        }
    }

    private void integer(long value) {
        if (value >= -32 && value <= 127) {
            head((int) value & 0xff);
        } else if (value == (byte) value) {
            head(0xd0).put((byte) value);
        } else if (value == (short) value) {
            head(0xd1).putShort((short) value);
        } else if (value == (int) value) {
            head(0xd2).putInt((int) value);
        } else {
            head(0xd3).putLong(value);
        }
    }

    private void text(String text) {
        byte[] bytes = text.getBytes(StandardCharsets.UTF_8);
        if (bytes.length < 32) {
            head(0xa0 | bytes.length);
        } else {
            lengthHeader(bytes.length, 0xd9, 0xda, 0xdb);
        }
        raw(bytes);
    }

    private void dateTime(OffsetDateTime dateTime) {
        String text = dateTime.truncatedTo(ChronoUnit.MICROS).toString();
        extension(Payload.DATETIME, text.getBytes(StandardCharsets.US_ASCII));
    }

    private void extension(int type, byte[] bytes) {
        lengthHeader(bytes.length, 0xc7, 0xc8, 0xc9);
        ensureCapacity(1).put((byte) type);
        raw(bytes);
    }

    /** Writes a length header. {@code small} is the code for an 8-bit length, or for a fixarray or fixmap. */
    private void lengthHeader(int length, int small, int medium, int large) {
        // Maps (0x80) and arrays (0x90) hold a short length in the code itself, and have no 8-bit form.
        if ((small == 0x80 || small == 0x90) && length < 16) {
            head(small | length);
        } else if (small != 0x80 && small != 0x90 && length < 256) {
            head(small).put((byte) length);
        } else if (length < 65_536) {
            head(medium).putShort((short) length);
        } else {
            head(large).putInt(length);
        }
    }

    /** Writes a type code, and returns the buffer with space for up to eight more bytes. */
    private ByteBuffer head(int code) {
        return ensureCapacity(HEADER_BYTES_MAX).put((byte) code);
    }

    private void raw(byte[] bytes) {
        ensureCapacity(bytes.length).put(bytes);
    }

    private ByteBuffer ensureCapacity(int bytes) {
        if (out.remaining() < bytes) {
            ByteBuffer larger = ByteBuffer.allocate(Math.max(out.capacity() * 2, out.position() + bytes));
            out = larger.put(out.flip());
        }
        return out;
    }
}
