// A client of the REST API. Run it with `SSL_CERT_FILE=$CLUSTER_CRT go run main.go`, on Go 1.27 or later.
package main

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"
)

var members, token = strings.Fields(os.Getenv("MEMBERS")), "Bearer " + os.Getenv("TOKEN")
var turn = 0

// call tries each member in turn until one responds.
func call(method, path, key string, body []byte) io.Reader {
	for range 10 {
		request, _ := http.NewRequest(method, "https://"+members[turn%len(members)]+path, bytes.NewReader(body))
		request.Header = http.Header{"Authorization": {token}, "Idempotency-Key": {key}}
		reply, err := (&http.Client{Timeout: 45 * time.Second}).Do(request)
		if turn++; err == nil && reply.StatusCode == 200 {
			return reply.Body
		} else if err == nil && reply.StatusCode != 429 && reply.StatusCode != 503 && reply.StatusCode != 504 {
			message, _ := io.ReadAll(reply.Body)
			log.Fatalf("%s", message)
		}
		time.Sleep(time.Second)
	}
	panic("no member responds")
}

func sql(query string, parameters ...any) [][]any {
	var reply struct {
		Metadata struct{ Results []struct{ Rows [][]any } }
	}
	body, _ := json.Marshal(map[string]any{"query": query, "parameters": parameters})
	key := rand.Text()
	for json.NewDecoder(call("POST", "/core/internal/sql?tagged=1", key, body)).Decode(&reply) != nil {
		// The response was truncated, so retry.
	}
	return reply.Metadata.Results[0].Rows
}

func main() {
	sql("CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, item TEXT)")
	fmt.Println("order", sql("INSERT INTO orders (item) VALUES (?1) RETURNING id", "tea")[0][0])
	for event := (struct {
		Number int64
		Kind   string
	}{}); ; {
		feed := bufio.NewScanner(call("GET", fmt.Sprint("/core/1.0/events?after=", event.Number), "", nil))
		for feed.Scan() {
			if json.Unmarshal(bytes.TrimPrefix(feed.Bytes(), []byte("data:")), &event) == nil {
				fmt.Println(event.Kind)
			}
		}
	}
}
