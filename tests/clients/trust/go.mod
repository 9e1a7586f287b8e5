module trust

go 1.27.0
