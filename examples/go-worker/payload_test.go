package worker

import (
	"math"
	"reflect"
	"testing"
	"time"
)

func TestValuesRoundTrip(t *testing.T) {
	long := make([]any, 70_000)
	for i := range long {
		long[i] = int64(i)
	}
	moment := time.Date(2026, 12, 31, 23, 59, 58, 123_456_000, time.FixedZone("", 19_800))
	for _, value := range []any{
		nil, true, int64(-1), uint64(math.MaxUint64), 0.1, "naïve", []byte{0, 255}, []any{}, long,
		[]any{int64(1), []any{2.5, []any{"three", []byte("4"), nil}}},
		map[any]any{"a": int64(1), int64(-2): "two"}, Decimal("1E+3"), UUID{1, 2, 3}, moment,
	} {
		encoded, err := Encode(value)
		if err != nil {
			t.Fatal(err)
		}
		back, err := Decode(encoded)
		if err != nil {
			t.Fatal(err)
		}
		if at, ok := back.(time.Time); ok && at.Equal(moment) && at.Format(timeLayout) == moment.Format(timeLayout) {
			continue
		}
		if !reflect.DeepEqual(back, value) {
			t.Errorf("%.80v (%T) came back as %.80v (%T)", value, value, back, back)
		}
	}
}

func TestUnsupportedValuesAreRejected(t *testing.T) {
	for _, value := range []any{make(chan int), make([]byte, PayloadBytesMax)} {
		if _, err := Encode(value); err == nil {
			t.Errorf("%T was sent", value)
		} else {
			t.Log(err)
		}
	}
}
