// Orders stores each order once, however often redrive sends it.
package main

import (
	"cmp"
	"database/sql"
	"encoding/json"
	"io"
	"log"
	"net/http"
	"os"

	_ "modernc.org/sqlite"
)

type Order struct {
	ID int64 `json:"id"`
}

func main() {
	db, err := openDatabase("orders.db")
	if err != nil {
		log.Fatal(err)
	}
	http.Handle("POST /orders", acceptOrder(db))
	address := "127.0.0.1:" + cmp.Or(os.Getenv("PORT"), "8080")
	log.Printf("listening on %s", address)
	log.Fatal(http.ListenAndServe(address, nil))
}

func openDatabase(path string) (*sql.DB, error) {
	db, err := sql.Open("sqlite", path)
	if err != nil {
		return nil, err
	}
	// SQLite allows one writer at a time.
	db.SetMaxOpenConns(1)
	_, err = db.Exec("CREATE TABLE IF NOT EXISTS orders (idempotency_key TEXT PRIMARY KEY, id INTEGER NOT NULL)")
	return db, err
}

func acceptOrder(db *sql.DB) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		key := r.Header.Get("Idempotency-Key")
		if key == "" {
			http.Error(w, "missing Idempotency-Key header", http.StatusBadRequest)
			return
		}
		body, err := io.ReadAll(r.Body)
		if err != nil {
			http.Error(w, "cannot read the request", http.StatusInternalServerError)
			return
		}
		var order Order
		if err := json.Unmarshal(body, &order); err != nil || order.ID < 1 {
			http.Error(w, "expected a JSON object with a positive integer id", http.StatusUnprocessableEntity)
			return
		}

		// BEGIN simulated failures: delete this block after the first run.
		var extra struct{ Simulate string }
		_ = json.Unmarshal(body, &extra)
		if extra.Simulate == "outage" && r.Header.Get("Redrive-Attempt") == "1" {
			http.Error(w, "simulated outage", http.StatusServiceUnavailable)
			return
		}
		if extra.Simulate == "bug" && r.Header.Get("Redrive-Replay-Id") == "" {
			http.Error(w, "simulated bug", http.StatusUnprocessableEntity)
			return
		}
		// END simulated failures

		id, err := store(db, key, order)
		if err != nil {
			log.Printf("storing order %d: %v", order.ID, err)
			http.Error(w, "cannot store the order", http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		if err := json.NewEncoder(w).Encode(map[string]int64{"accepted": id}); err != nil {
			log.Printf("responding to order %d: %v", order.ID, err)
		}
	}
}

// A repeated call has the same key, so it inserts nothing and returns the stored order.
func store(db *sql.DB, key string, order Order) (int64, error) {
	if _, err := db.Exec("INSERT INTO orders VALUES (?, ?) ON CONFLICT DO NOTHING", key, order.ID); err != nil {
		return 0, err
	}
	var id int64
	err := db.QueryRow("SELECT id FROM orders WHERE idempotency_key = ?", key).Scan(&id)
	return id, err
}
