// Does what `goose turso URL up` does, without the drivers for other databases. See schema_tools.py.
package main

import (
	"log"
	"os"

	"github.com/pressly/goose/v3"
	_ "github.com/tursodatabase/libsql-client-go/libsql"
)

func main() {
	db, err := goose.OpenDBWithDriver("turso", os.Args[1])
	if err == nil {
		err = goose.Up(db, ".")
	}
	if err != nil {
		log.Fatal(err)
	}
}
