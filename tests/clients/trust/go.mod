module trust

go 1.22
