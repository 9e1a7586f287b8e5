// Tests libSQL's driver for database/sql. See run.py.
package main

import (
	"database/sql"
	"fmt"
	"log"
	"os"
	"reflect"
	"strings"
	"time"

	"github.com/tursodatabase/libsql-client-go/libsql"
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func equal(got, want any) {
	if !reflect.DeepEqual(got, want) {
		log.Panicf("got %#v, want %#v", got, want)
	}
}

func open(variable, token string) *sql.DB {
	return sql.OpenDB(must(libsql.NewConnector(os.Getenv(variable), libsql.WithAuthToken(token))))
}

func testDriver(db *sql.DB) {
	must(db.Exec("CREATE TABLE go (id INTEGER PRIMARY KEY, value); CREATE INDEX go_value ON go (value)"))
	insert := must(db.Prepare("INSERT INTO go (value) VALUES (?)"))
	for _, want := range []any{nil, int64(-1 << 63), 1.5, "é\n", []byte{0, 255}} {
		var got any
		id := must(must(insert.Exec(want)).LastInsertId())
		check(db.QueryRow("SELECT value FROM go WHERE id = :id", sql.Named("id", id)).Scan(&got))
		equal(got, want)
	}

	tx := must(db.Begin())
	equal(must(must(tx.Exec("DELETE FROM go")).RowsAffected()), int64(5))
	check(tx.Rollback())
	_, err := db.Exec("INSERT INTO go (id) VALUES (1)")
	equal(strings.Contains(fmt.Sprint(err), "UNIQUE constraint failed"), true)
	_, err = db.Exec("PRAGMA foreign_keys=OFF")
	equal(strings.Contains(fmt.Sprint(err), "may have no effect"), true)
	_, err = open("MEMBER_URL", "mcu_wrong").Exec("SELECT 1")
	equal(strings.Contains(fmt.Sprint(err), "the token is invalid"), true)
}

func writeLedger(db *sql.DB, number int) error {
	tx, err := db.Begin()
	if err != nil {
		return err
	}
	defer tx.Rollback()
	for part := 1; part <= 2; part++ {
		if _, err := tx.Exec("INSERT INTO ledger VALUES ('go', ?, ?)", number, part); err != nil {
			return err
		}
	}
	return tx.Commit()
}

func main() {
	testDriver(open("MEMBER_URL", os.Getenv("TOKEN")))
	db := open("BALANCER_URL", os.Getenv("TOKEN"))
	for number := range 5000 {
		if err := writeLedger(db, number); err != nil {
			log.Printf("go: transaction %d failed: %v", number, err)
		} else {
			fmt.Println(number)
		}
		time.Sleep(100 * time.Millisecond)
	}
}
