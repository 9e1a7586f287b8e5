// The model of transactions on lists.

package main

import (
	"maps"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
)

// Step is one statement: it appends to a list, or reads it.
type Step struct {
	Append *struct {
		List    string
		Element uint64
	}
	Read *struct {
		List  string
		Found []uint64
	}
}

// Transaction is a request whose steps take effect at one moment.
type Transaction struct {
	Request
	MayBeOld bool `json:"may_be_old"`
	Steps    []Step
}

// lists is what the database holds. It is never changed, only replaced.
type lists map[string][]uint64

// transact says whether a transaction can have had its answer in this state, and returns the next state.
func transact(state, input, _ any) (bool, any) {
	before, transaction := state.(lists), input.(Transaction)
	after := maps.Clone(before)
	for _, step := range transaction.Steps {
		if step.Append != nil {
			after[step.Append.List] = append(slices.Clip(after[step.Append.List]), step.Append.Element)
		} else if transaction.Outcome == "done" && !slices.Equal(after[step.Read.List], step.Read.Found) {
			return false, before
		}
	}
	return true, after
}

// slot is the same for all lists of a transaction: 7 for the list "odd 7-2". So each slot is checked by itself.
func slot(operation porcupine.Operation) string {
	step, list := operation.Input.(Transaction).Steps[0], ""
	if step.Append != nil {
		list = step.Append.List
	} else {
		list = step.Read.List
	}
	return list[strings.Index(list, " "):strings.Index(list, "-")]
}

func listsModel(path string) (porcupine.Model, []porcupine.Operation) {
	var operations []porcupine.Operation
	for _, transaction := range read[Transaction](path) {
		if transaction.Outcome != "failed" && !transaction.MayBeOld {
			operations = append(operations, transaction.operation(transaction))
		}
	}
	return porcupine.Model{
		Partition: partitionBy(slot),
		Init:      func() any { return lists{} },
		Step:      transact,
		Equal:     func(a, b any) bool { return maps.EqualFunc(a.(lists), b.(lists), slices.Equal[[]uint64]) },
	}, operations
}
