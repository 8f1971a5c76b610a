package io.quorate;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.BufferUnderflowException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.DateTimeException;
import java.time.LocalDate;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;

/** Decodes MessagePack. Declared lengths are checked against the size of the input before anything is allocated. */
final class PayloadReader {
    private final ByteBuffer in;

    PayloadReader(byte[] bytes) {
        in = ByteBuffer.wrap(bytes);
    }

    /** Decodes the one value that the input must consist of. */
    Object readAll() {
        try {
            Object value = read(0);
            if (in.hasRemaining()) {
                throw new PayloadException(in.remaining() + " bytes follow the value");
            }
            return value;
        } catch (BufferUnderflowException | DateTimeException | NumberFormatException error) {
            throw new PayloadException("a payload of " + in.capacity() + " bytes cannot be read: " + error);
        }
    }

    /** Reads one value. Its first byte is the MessagePack type code, which also holds small values and lengths. */
    private Object read(int depth) {
        int code = in.get() & 0xff;
        if (code < 0x80) { // positive fixint
            return (long) code;
        } else if (code < 0x90) { // fixmap
            return map(code & 0x0f, depth);
        } else if (code < 0xa0) { // fixarray
            return list(code & 0x0f, depth);
        } else if (code < 0xc0) { // fixstr
            return text(code & 0x1f);
        } else if (code >= 0xe0) { // negative fixint
            return (long) (byte) code;
        }
        return switch (code) {
            case 0xc0 -> null;
            case 0xc2 -> false;
            case 0xc3 -> true;
            case 0xc4 -> bytes(size8());
            case 0xc5 -> bytes(size16());
            case 0xc6 -> bytes(size32());
            case 0xc7 -> extension(size8());
            case 0xc8 -> extension(size16());
            case 0xc9 -> extension(size32());
            case 0xca -> (double) in.getFloat();
            case 0xcb -> in.getDouble();
            case 0xcc -> (long) size8();
            case 0xcd -> (long) size16();
            case 0xce -> in.getInt() & 0xffff_ffffL;
            case 0xcf -> unsigned(in.getLong());
            case 0xd0 -> (long) in.get();
            case 0xd1 -> (long) in.getShort();
            case 0xd2 -> (long) in.getInt();
            case 0xd3 -> in.getLong();
            case 0xd4, 0xd5, 0xd6, 0xd7, 0xd8 -> extension(1 << (code - 0xd4)); // fixext of 1 to 16 bytes
            case 0xd9 -> text(size8());
            case 0xda -> text(size16());
            case 0xdb -> text(size32());
            case 0xdc -> list(size16(), depth);
            case 0xdd -> list(size32(), depth);
            case 0xde -> map(size16(), depth);
            case 0xdf -> map(size32(), depth);
            default -> throw new PayloadException("invalid msgpack type byte " + code);
        };
    }

    private Object extension(int length) {
        int type = in.get();
        byte[] bytes = bytes(length);
        switch (type) {
            case Payload.DATETIME:
                return OffsetDateTime.parse(new String(bytes, StandardCharsets.US_ASCII));
            case Payload.DECIMAL:
                return new BigDecimal(new String(bytes, StandardCharsets.US_ASCII));
            case Payload.DATE:
                return LocalDate.parse(new String(bytes, StandardCharsets.US_ASCII));
            case Payload.UUID:
                ByteBuffer halves = ByteBuffer.wrap(bytes);
                return new UUID(halves.getLong(), halves.getLong());
            default:
                throw new PayloadException("unknown extension type " + type + "; is the sender newer than this node?");
        }
    }

    private List<Object> list(int size, int depth) {
        List<Object> items = new ArrayList<>(checkedSize(size, depth));
        for (int index = 0; index < size; index++) {
            items.add(read(depth + 1));
        }
        return items;
    }

    private Map<Object, Object> map(int size, int depth) {
        Map<Object, Object> entries = new LinkedHashMap<>(2 * checkedSize(size, depth));
        for (int index = 0; index < size; index++) {
            Object key = read(depth + 1);
            entries.put(key, read(depth + 1));
        }
        return entries;
    }

    /** Rejects a container that is nested too deeply, or that declares more items than there are bytes left. */
    private int checkedSize(int size, int depth) {
        if (depth > Payload.DEPTH_MAX || size < 0 || size > in.remaining()) {
            throw new PayloadException("a container claims " + size + " items at depth " + depth);
        }
        return size;
    }

    private String text(int length) {
        return new String(bytes(length), StandardCharsets.UTF_8);
    }

    private byte[] bytes(int length) {
        if (length < 0 || length > in.remaining()) {
            throw new BufferUnderflowException();
        }
        byte[] bytes = new byte[length];
        in.get(bytes);
        return bytes;
    }

    private static Object unsigned(long bits) {
        return bits >= 0 ? bits : new BigInteger(Long.toUnsignedString(bits));
    }

    private int size8() {
        return in.get() & 0xff;
    }

    private int size16() {
        return in.getShort() & 0xffff;
    }

    private int size32() {
        return in.getInt();
    }
}
