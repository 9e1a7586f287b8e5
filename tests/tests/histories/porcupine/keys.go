// The model of keys with versions. Each key is checked by itself, so lists of all keys are left out.

package main

import "github.com/anishathalye/porcupine"

// Item is what a key holds. A key that does not exist has the version 0.
type Item struct{ Version, Value uint64 }

// unseen is the version after a write with an unknown outcome, until an answer shows it.
const unseen = ^uint64(0)

// Call is a request for one key.
type Call struct {
	Request
	Action struct {
		Get *struct {
			Key  string
			Item *Item
		}
		Put *struct {
			Key                      string
			Value, Expected, Version uint64
		}
		Delete *struct {
			Key      string
			Expected uint64
		}
	}
}

// call returns the states that a key can have after a request.
func call(state, input, _ any) []any {
	item, call := state.(Item), input.(Call)
	if get := call.Action.Get; get != nil {
		seen := Item{}
		if get.Item != nil {
			seen = *get.Item
		}
		if seen == item || item.Version == unseen && seen.Value == item.Value {
			return []any{seen}
		}
		return nil
	}
	expected, next := uint64(0), Item{}
	if put := call.Action.Put; put != nil {
		expected, next = put.Expected, Item{put.Version, put.Value}
		if call.Outcome == "unknown" {
			next.Version = unseen
		}
	} else {
		expected = call.Action.Delete.Expected
	}
	switch holds := item.Version == expected; {
	case call.Outcome == "unknown" && holds:
		return []any{item, next}
	case call.Outcome == "done" && holds:
		return []any{next}
	case call.Outcome != "done" && !holds:
		return []any{item}
	}
	return nil
}

func key(operation porcupine.Operation) string {
	switch action := operation.Input.(Call).Action; {
	case action.Get != nil:
		return action.Get.Key
	case action.Put != nil:
		return action.Put.Key
	case action.Delete != nil:
		return action.Delete.Key
	}
	return ""
}

func keysModel(path string) (porcupine.Model, []porcupine.Operation) {
	var operations []porcupine.Operation
	for _, call := range read[Call](path) {
		if operation := call.operation(call); call.Outcome != "failed" && key(operation) != "" {
			operations = append(operations, operation)
		}
	}
	model := porcupine.NondeterministicModel{
		Partition: partitionBy(key),
		Init:      func() []any { return []any{Item{}} },
		Step:      call,
	}
	return model.ToModel(), operations
}
