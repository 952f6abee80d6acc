package main

import (
	"database/sql"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestARepeatedCallStoresTheOrderOnce(t *testing.T) {
	db := emptyDatabase(t)
	for range 2 {
		response := post(db, `{"id": 1}`)
		if response.Code != http.StatusOK || strings.TrimSpace(response.Body.String()) != `{"accepted":1}` {
			t.Fatalf("got %d %s", response.Code, response.Body)
		}
	}
	wantOrders(t, db, 1)
}

func TestAnInvalidOrderIsRejected(t *testing.T) {
	db := emptyDatabase(t)
	for _, body := range []string{`{"id": "one"}`, "{}", "not JSON"} {
		if code := post(db, body).Code; code != http.StatusUnprocessableEntity {
			t.Errorf("%s: got %d, want 422", body, code)
		}
	}
	wantOrders(t, db, 0)
}

func emptyDatabase(t *testing.T) *sql.DB {
	t.Helper()
	db, err := openDatabase(":memory:")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return db
}

func post(db *sql.DB, body string) *httptest.ResponseRecorder {
	request := httptest.NewRequest(http.MethodPost, "/orders", strings.NewReader(body))
	request.Header.Set("Idempotency-Key", "orders/0/0")
	response := httptest.NewRecorder()
	acceptOrder(db)(response, request)
	return response
}

func wantOrders(t *testing.T, db *sql.DB, want int) {
	t.Helper()
	var got int
	if err := db.QueryRow("SELECT count(*) FROM orders").Scan(&got); err != nil {
		t.Fatal(err)
	}
	if got != want {
		t.Errorf("got %d stored orders, want %d", got, want)
	}
}
