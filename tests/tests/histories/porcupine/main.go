// Checks a history of the cluster tests with Porcupine, a checker that knows nothing of ours, and prints its verdict.
//
//	go run . lists|keys FILE
package main

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// Request is what all entries of a history have.
type Request struct {
	Begun, Ended int64
	Outcome      string
}

// operation places a request in time. A request with an unknown outcome may take effect at any later time.
func (request Request) operation(input any) porcupine.Operation {
	if request.Outcome == "unknown" {
		request.Ended = math.MaxInt64
	}
	return porcupine.Operation{Input: input, Call: request.Begun, Return: request.Ended}
}

// partitionBy groups the operations that can affect each other.
func partitionBy(group func(porcupine.Operation) string) func([]porcupine.Operation) [][]porcupine.Operation {
	return func(operations []porcupine.Operation) (partitions [][]porcupine.Operation) {
		groups := map[string][]porcupine.Operation{}
		for _, operation := range operations {
			groups[group(operation)] = append(groups[group(operation)], operation)
		}
		for _, partition := range groups {
			partitions = append(partitions, partition)
		}
		return partitions
	}
}

func read[T any](path string) (history []T) {
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &history)
	}
	if err != nil {
		panic(err)
	}
	return history
}

func main() {
	models := map[string]func(string) (porcupine.Model, []porcupine.Operation){"lists": listsModel, "keys": keysModel}
	model, operations := models[os.Args[1]](os.Args[2])
	fmt.Println(len(operations), "requests:", porcupine.CheckOperationsTimeout(model, operations, time.Minute))
}
