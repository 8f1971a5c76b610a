package worker

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"reflect"
	"time"

	"github.com/vmihailenco/msgpack/v5"
)

// PayloadBytesMax is the maximum encoded size of a task's arguments or result.
const PayloadBytesMax = 900_000

// Decimal is a decimal number in text form, which preserves its exact digits.
type Decimal string

// UUID holds the 16 bytes of a UUID.
type UUID [16]byte

func (u UUID) String() string {
	h := hex.EncodeToString(u[:])
	return fmt.Sprintf("%s-%s-%s-%s-%s", h[:8], h[8:12], h[12:16], h[16:20], h[20:])
}

// The MessagePack extension types that all Quorate workers share.
const (
	extTime    = 1
	extDecimal = 2
	extUUID    = 3

	timeLayout = "2006-01-02T15:04:05.999999-07:00"
)

func init() {
	registerExt(extTime, time.Time{}, func(b []byte) (any, error) { return time.Parse(time.RFC3339Nano, string(b)) })
	registerExt(extDecimal, Decimal(""), func(b []byte) (any, error) { return Decimal(b), nil })
	registerExt(extUUID, UUID{}, func(b []byte) (any, error) {
		if len(b) != 16 {
			return nil, fmt.Errorf("a UUID of %d bytes", len(b))
		}
		return UUID(b), nil
	})
}

func registerExt(id int8, sample any, decode func([]byte) (any, error)) {
	msgpack.RegisterExtDecoder(id, sample, func(d *msgpack.Decoder, v reflect.Value, size int) error {
		data := make([]byte, size)
		if err := d.ReadFull(data); err != nil {
			return err
		}
		value, err := decode(data)
		if err == nil {
			v.Set(reflect.ValueOf(value))
		}
		return err
	})
}

// Encode serializes nil, bool, numbers, string, []byte, slices, maps, structs, time.Time, Decimal and UUID.
func Encode(value any) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := msgpack.NewEncoder(&buffer)
	encoder.UseCompactInts(true)
	if err := write(encoder, &buffer, reflect.ValueOf(value)); err != nil {
		return nil, fmt.Errorf("a %T cannot be sent: %w", value, err)
	}
	if buffer.Len() > PayloadBytesMax {
		return nil, fmt.Errorf("%d bytes cannot be sent, the limit is %d; return a reference to the data", buffer.Len(), PayloadBytesMax)
	}
	return buffer.Bytes(), nil
}

// write traverses lists and maps itself, because the library encodes time.Time differently from Quorate.
func write(e *msgpack.Encoder, buffer *bytes.Buffer, v reflect.Value) error {
	for v.Kind() == reflect.Interface || v.Kind() == reflect.Pointer {
		v = v.Elem()
	}
	if !v.IsValid() {
		return e.EncodeNil()
	}
	switch value := v.Interface().(type) {
	case time.Time:
		return writeExt(e, buffer, extTime, []byte(value.Format(timeLayout)))
	case Decimal:
		return writeExt(e, buffer, extDecimal, []byte(value))
	case UUID:
		return writeExt(e, buffer, extUUID, value[:])
	case []byte:
		return e.EncodeBytes(value)
	}
	switch v.Kind() {
	case reflect.Slice, reflect.Array:
		if err := e.EncodeArrayLen(v.Len()); err != nil {
			return err
		}
		for i := range v.Len() {
			if err := write(e, buffer, v.Index(i)); err != nil {
				return err
			}
		}
		return nil
	case reflect.Map:
		if err := e.EncodeMapLen(v.Len()); err != nil {
			return err
		}
		for each := v.MapRange(); each.Next(); {
			if err := write(e, buffer, each.Key()); err != nil {
				return err
			}
			if err := write(e, buffer, each.Value()); err != nil {
				return err
			}
		}
		return nil
	}
	return e.EncodeValue(v)
}

func writeExt(e *msgpack.Encoder, buffer *bytes.Buffer, id int8, data []byte) error {
	err := e.EncodeExtHeader(id, len(data))
	buffer.Write(data)
	return err
}

// Decode deserializes a value. Integers become int64 (uint64 from 2^63), lists []any, and maps map[any]any.
func Decode(data []byte) (any, error) {
	decoder := msgpack.NewDecoder(bytes.NewReader(data))
	decoder.SetMapDecoder(func(d *msgpack.Decoder) (any, error) { return d.DecodeUntypedMap() })
	value, err := decoder.DecodeInterface()
	return normalize(value), err
}

// normalize converts MessagePack's eight integer types to int64 or uint64.
func normalize(value any) any {
	switch v := value.(type) {
	case []any:
		for i := range v {
			v[i] = normalize(v[i])
		}
	case map[any]any:
		for key, each := range v {
			delete(v, key)
			v[normalize(key)] = normalize(each)
		}
	case int8, int16, int32:
		return reflect.ValueOf(v).Int()
	case uint8, uint16, uint32:
		return int64(reflect.ValueOf(v).Uint())
	case uint64:
		if v < 1<<63 {
			return int64(v)
		}
	}
	return value
}

func decodeArguments(data []byte) ([]any, map[string]any, error) {
	value, err := Decode(data)
	if err != nil {
		return nil, nil, err
	}
	pair, ok := value.([]any)
	if !ok || len(pair) != 2 {
		return nil, nil, fmt.Errorf("the payload is not a valid encoding of task arguments")
	}
	positional, okList := pair[0].([]any)
	untyped, okMap := pair[1].(map[any]any)
	named := make(map[string]any, len(untyped))
	for key, value := range untyped {
		name, ok := key.(string)
		okMap = okMap && ok
		named[name] = value
	}
	if !okList || !okMap {
		return nil, nil, fmt.Errorf("the payload is not a valid encoding of task arguments")
	}
	return positional, named, nil
}
