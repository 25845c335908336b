#include "textflag.h"

// For VPSHUFB: reverses the 16 bytes of a block.
DATA reverse<>+0(SB)/8, $0x08090a0b0c0d0e0f
DATA reverse<>+8(SB)/8, $0x0001020304050607
GLOBL reverse<>(SB), RODATA|NOPTR, $16

// Five numbers of 16 bytes: 0 to 3 for the blocks of a register, and 4 to the next register.
DATA steps<>+16(SB)/4, $1
DATA steps<>+32(SB)/4, $2
DATA steps<>+48(SB)/4, $3
DATA steps<>+64(SB)/4, $4
GLOBL steps<>(SB), RODATA|NOPTR, $80

// The terms x^127, x^126 and x^121 of POLYVAL's polynomial, divided by x^64.
DATA polynomial<>+0(SB)/8, $0xc200000000000000
GLOBL polynomial<>(SB), RODATA|NOPTR, $8

// COUNT puts the next four counter blocks into z.
#define COUNT(z) \
	VPSHUFB Z6, Z4, z; \
	VPADDD  Z5, Z4, Z4

// ROUND applies an instruction with round key n to the chunk in Z0 to Z3.
#define ROUND(op, n) \
	VBROADCASTI32X4 (16*n)(AX), Z7; \
	op              Z7, Z0, Z0; \
	op              Z7, Z1, Z1; \
	op              Z7, Z2, Z2; \
	op              Z7, Z3, Z3

#define XOR_OUT(at, z) \
	VPXORQ    at(SI), z, z; \
	VMOVDQU64 z, at(DI)

// func xorCounter(keys *[60]uint32, counter *block, dst, src []byte)
TEXT ·xorCounter(SB), NOSPLIT, $0-64
	MOVQ keys+0(FP), AX
	MOVQ counter+8(FP), BX
	MOVQ dst_base+16(FP), DI
	MOVQ src_base+40(FP), SI
	MOVQ src_len+48(FP), CX
	SHRQ $8, CX
	JZ   done

	// Reversed, a block has its counter in the lowest word.
	VBROADCASTI32X4 reverse<>(SB), Z6
	VBROADCASTI32X4 steps<>+64(SB), Z5
	VBROADCASTI32X4 (BX), Z4
	VPSHUFB         Z6, Z4, Z4
	VPADDD          steps<>(SB), Z4, Z4

chunk:
	COUNT(Z0)
	COUNT(Z1)
	COUNT(Z2)
	COUNT(Z3)
	ROUND(VPXORQ, 0)
	ROUND(VAESENC, 1)
	ROUND(VAESENC, 2)
	ROUND(VAESENC, 3)
	ROUND(VAESENC, 4)
	ROUND(VAESENC, 5)
	ROUND(VAESENC, 6)
	ROUND(VAESENC, 7)
	ROUND(VAESENC, 8)
	ROUND(VAESENC, 9)
	ROUND(VAESENC, 10)
	ROUND(VAESENC, 11)
	ROUND(VAESENC, 12)
	ROUND(VAESENC, 13)
	ROUND(VAESENCLAST, 14)
	XOR_OUT(0, Z0)
	XOR_OUT(64, Z1)
	XOR_OUT(128, Z2)
	XOR_OUT(192, Z3)
	ADDQ $256, SI
	ADDQ $256, DI
	DECQ CX
	JNZ  chunk

	VPSHUFB X6, X4, X4
	VMOVDQU X4, (BX)
	VZEROUPPER

done:
	RET

// With this table, VPTERNLOGQ is the XOR of three registers.
#define XOR3 $0x96

#define LOAD(at) \
	VMOVDQU64 at(SI), Z4; \
	VPSHUFB   Z6, Z4, Z4

// MULTIPLY adds the products of the four blocks in Z4 and their powers to the low, middle and
// high parts in Z1, Z2 and Z3.
#define MULTIPLY(at) \
	VPCLMULQDQ $0x00, at(AX), Z4, Z8; \
	VPCLMULQDQ $0x01, at(AX), Z4, Z9; \
	VPCLMULQDQ $0x10, at(AX), Z4, Z10; \
	VPCLMULQDQ $0x11, at(AX), Z4, Z11; \
	VPXORQ     Z8, Z1, Z1; \
	VPTERNLOGQ XOR3, Z9, Z10, Z2; \
	VPXORQ     Z11, Z3, Z3

// REDUCE is one step of Montgomery's reduction: it divides by x^64, which moves a part into the next.
#define REDUCE(part, next) \
	VPCLMULQDQ $0x00, Z7, part, Z8; \
	VPSHUFD    $0x4e, part, part; \
	VPTERNLOGQ XOR3, Z8, part, next

// func hashChunks(powers *[16]block, sum *block, src []byte)
TEXT ·hashChunks(SB), NOSPLIT, $0-40
	MOVQ powers+0(FP), AX
	MOVQ sum+8(FP), BX
	MOVQ src_base+16(FP), SI
	MOVQ src_len+24(FP), CX
	SHRQ $8, CX
	JZ   done

	VBROADCASTI32X4 reverse<>(SB), Z6
	VPBROADCASTQ    polynomial<>(SB), Z7
	VMOVDQU         (BX), X0 // clears the rest of Z0

chunk:
	VPXOR X1, X1, X1
	VPXOR X2, X2, X2
	VPXOR X3, X3, X3
	LOAD(64)
	MULTIPLY(64)
	LOAD(128)
	MULTIPLY(128)
	LOAD(192)
	MULTIPLY(192)

	// The first blocks come last, because only they wait for the previous sum.
	LOAD(0)
	VPXORQ Z0, Z4, Z4
	MULTIPLY(0)
	REDUCE(Z1, Z2)
	REDUCE(Z2, Z3)

	// Add the four blocks of Z3.
	VEXTRACTI64X4 $1, Z3, Y0
	VPXOR         Y3, Y0, Y3
	VEXTRACTI128  $1, Y3, X0
	VPXOR         X3, X0, X0
	ADDQ          $256, SI
	DECQ          CX
	JNZ           chunk

	VMOVDQU X0, (BX)
	VZEROUPPER

done:
	RET

// func subWord(w uint32) uint32
TEXT ·subWord(SB), NOSPLIT, $0-12
	// With four equal columns, ShiftRows changes nothing, so a last round is only the S-box.
	MOVL         w+0(FP), AX
	VPBROADCASTD AX, X0
	VPXOR        X1, X1, X1
	VAESENCLAST  X1, X0, X0
	VMOVD        X0, AX
	MOVL         AX, ret+8(FP)
	RET
