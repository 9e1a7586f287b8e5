CREATE TABLE reservations (
    machine TEXT PRIMARY KEY REFERENCES machines ON DELETE CASCADE,
    holder TEXT NOT NULL,
    until TEXT NOT NULL
) STRICT;
