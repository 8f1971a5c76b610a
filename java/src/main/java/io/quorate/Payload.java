package io.quorate;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.util.List;
import java.util.Map;

/**
 * Encodes and decodes arguments and results as MessagePack, with the extension types that all Quorate workers share.
 *
 * <table>
 * <caption>Type mapping</caption>
 * <tr><th>Python</th><th>read as</th><th>written from</th></tr>
 * <tr><td>None, bool, str, bytes</td><td>null, Boolean, String, byte[]</td><td>the same, any CharSequence</td></tr>
 * <tr><td>int</td><td>Long; BigInteger from 2^63 up</td><td>Byte, Short, Integer, Long, BigInteger of 64 bits</td></tr>
 * <tr><td>float</td><td>Double</td><td>Float, Double</td></tr>
 * <tr><td>list</td><td>List</td><td>any Collection or array</td></tr>
 * <tr><td>dict</td><td>Map with String or Long keys</td><td>any Map with text or whole numbers as keys</td></tr>
 * <tr><td>datetime</td><td>OffsetDateTime</td><td>OffsetDateTime, ZonedDateTime, Instant</td></tr>
 * <tr><td>date</td><td>LocalDate</td><td>the same</td></tr>
 * <tr><td>Decimal, UUID</td><td>BigDecimal, UUID</td><td>the same</td></tr>
 * </table>
 */
public final class Payload {
    static final int DEPTH_MAX = 100;
    // The MessagePack extension types.
    static final int DATETIME = 1;
    static final int DECIMAL = 2;
    static final int UUID = 3;
    static final int DATE = 4;

    private Payload() {}

    /** Encodes a value. Throws {@link PayloadException}, which names the part that is not supported. */
    public static byte[] encode(Object value) {
        PayloadWriter writer = new PayloadWriter();
        writer.write(value, 0);
        return writer.toBytes();
    }

    /** Decodes a value. Throws {@link PayloadException} if the bytes are malformed. */
    public static Object decode(byte[] bytes) {
        return new PayloadReader(bytes).readAll();
    }

    /** Decodes the arguments of a task. Throws {@link PayloadException} if they are malformed. */
    @SuppressWarnings("unchecked")
    public static Arguments arguments(byte[] bytes) {
        if (decode(bytes) instanceof List<?> pair
                && pair.size() == 2
                && pair.get(0) instanceof List<?> positional
                && pair.get(1) instanceof Map<?, ?> named) {
            return new Arguments((List<Object>) positional, (Map<Object, Object>) named);
        }
        throw new PayloadException("the payload is not a valid encoding of task arguments");
    }

    /** Converts {@code value} to the type. Throws {@link PayloadException} unless the conversion is exact. */
    static <T> T as(Object value, Class<T> type, String name) {
        if (value == null || type.isInstance(value)) {
            return type.cast(value);
        }
        Object converted = null;
        if (value instanceof Number number && Number.class.isAssignableFrom(type)) {
            converted = convert(number, type);
        }
        if (converted == null) {
            String expected = type.getSimpleName();
            throw new PayloadException("the argument '" + name + "' is a " + value.getClass().getSimpleName()
                    + (value instanceof Number ? " (" + value + ")" : "") + ", but the handler expects a " + expected);
        }
        return type.cast(converted);
    }

    /** Returns a {@code Long} as the given numeric type, or null if there is no exact conversion. */
    private static Object convert(Number number, Class<?> type) {
        if (number instanceof Long integer) {
            if (type == Integer.class && integer == integer.intValue()) {
                return integer.intValue();
            }
            if (type == Double.class && integer == (long) integer.doubleValue()) {
                return integer.doubleValue();
            }
            if (type == BigInteger.class) {
                return BigInteger.valueOf(integer);
            }
            if (type == BigDecimal.class) {
                return BigDecimal.valueOf(integer);
            }
        }
        return null;
    }
}
